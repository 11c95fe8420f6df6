package store

import (
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Limits of the batch pool for direct writes: the number of batches, and the memory retained by
// each.
const (
	maxSpareDirect      = 8
	maxSpareDirectBytes = 4 << 20
)

// writeDirectly builds and writes a Pebble batch, bypassing the committer of standalone partitions;
// Pebble groups concurrent fsyncs itself. If build fails, nothing is written and its error is
// returned unchanged.
func (s *Store) writeDirectly(sync bool, build func(b *pebble.Batch) error) (err error) {
	if err := s.diskErr(); err != nil {
		return err
	}
	defer s.failOnPanic("writing to the database", &err)
	b := s.direct.get()
	began := time.Now() // real time, not the store's clock: this measures the disk
	if err := build(b); err != nil || b.Empty() {
		s.direct.put(b)
		return err
	}
	o := pebble.NoSync
	if sync {
		o = pebble.Sync
	}
	if err := s.apply(b, o); err != nil {
		return err
	}
	s.direct.put(b)
	if sync {
		s.counters.commits.Observe(int64(time.Since(began)), int64(CommitLatencyUnit))
	}
	return nil
}

// apply writes a batch.
func (s *Store) apply(b *pebble.Batch, o *pebble.WriteOptions) error {
	return s.writing("writing to the database", func() error {
		return s.applyRemoving(b, func() error { return s.db.Apply(b, o) })
	})
}

// rangeDeletionsMax bounds the range deletions in a memtable. After each new one, the next read sorts
// all of them again, so deleting many topics or trimming many partitions would take quadratic time.
const rangeDeletionsMax = 256

// limitRangeDeletions prepares for a write with n range deletions. It starts a new memtable if the
// current one has too many.
func (s *Store) limitRangeDeletions(n int64) (err error) {
	if n == 0 {
		return nil
	}
	if s.rangeDeletions.Load() >= rangeDeletionsMax {
		_, err = s.db.AsyncFlush()
	}
	s.rangeDeletions.Add(n)
	return err
}

// writing calls do, which modifies the database, and fails the store on an error or panic. Pebble
// panics on unrecoverable errors, with its locks held.
func (s *Store) writing(doing string, do func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.wedged.Store(true)
			err = s.fail(fmt.Errorf("%s: %v", doing, r))
		}
	}()
	if err := do(); err != nil {
		return s.fail(fmt.Errorf("%s: %w", doing, err))
	}
	// diskfs.FailStopFS hides fsync errors from Pebble, and Pebble reports some failures only
	// through its logger.
	return s.diskErr()
}

// SyncApplied returns once all applied entries and all other earlier writes are durable.
func (s *Store) SyncApplied() error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	return s.writeDirectly(true, func(b *pebble.Batch) error { return b.LogData(nil, nil) })
}
