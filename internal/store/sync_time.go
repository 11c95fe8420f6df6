package store

import "github.com/leatlog/leat/internal/base"

// LogSyncs returns the meter of the SaveLog calls that fsync.
func (s *Store) LogSyncs() *base.Meter { return &s.counters.logSyncs }

// ProbeSync makes an empty write durable in the way that SaveLog would, for a caller that measures the disk.
func (s *Store) ProbeSync() error {
	s.delaySync()
	return s.SyncApplied()
}

func (s *Store) delaySync() {
	if s.opts.DelaySync != nil {
		s.opts.DelaySync()
	}
}
