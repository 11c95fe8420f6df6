package store

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/tuning"
)

// blobGarbageRatio is the fraction of all values that must be garbage before partially used files
// are rewritten.
const blobGarbageRatio = 0.5

// pebbleOptions returns Pebble's options.
func (s *Store) pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FS:           diskfs.TableBufferFS{FS: s.wal.FS()},
		Logger:       pebbleLogger{s},
		MemTableSize: uint64(s.opts.MemTableBytes),
	}
	tuning.Configure(o, s.blobs)
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           256,
			MaxBlobReferenceDepth: s.blobs.ReferenceDepth(),
			TargetGarbageRatio:    s.blobRewriteRatio(),
			RewriteMinimumAge:     s.opts.blobMinAge,
		}
	}
	o.Experimental.SpanPolicyFunc = s.tableSpan
	o.EventListener = s.events()
	return o
}

// events returns the listener for Pebble's background events.
func (s *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: s.backgroundError,
		DataCorruption:  s.fileDamaged, // the affected read also returns the error
		WALCreated: func(pebble.WALCreateInfo) {
			s.wal.Created()
			s.rangeDeletions.Store(0)
		},
		FlushBegin: func(pebble.FlushInfo) {
			s.wal.FlushBegan()
			s.group.stale.Store(true)
		},
		FlushEnd: func(f pebble.FlushInfo) {
			s.wal.FlushEnded()
			s.blobs.Flushed(f)
			s.compactions.Flushed()
			s.census.wrote(f.Output)
		},
		TableIngested:   func(pebble.TableIngestInfo) { s.compactions.Flushed() },
		CompactionBegin: s.blobs.CompactionBegan,
		CompactionEnd: func(c pebble.CompactionInfo) {
			s.blobs.CompactionEnded(c)
			for _, level := range c.Input {
				s.census.wrote(level.Tables)
			}
		},
	}
}

// pebbleLogger forwards Pebble's messages to the store's logger. Fatalf fails the store instead of
// exiting the process.
type pebbleLogger struct{ s *Store }

var _ pebble.Logger = pebbleLogger{}

func (l pebbleLogger) Infof(format string, args ...any) {
	if l.s.opts.Logger.Enabled(context.Background(), slog.LevelDebug) {
		l.s.opts.Logger.Debug(fmt.Sprintf(format, args...))
	}
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.s.opts.Logger.Warn(fmt.Sprintf(format, args...))
}

func (l pebbleLogger) Fatalf(format string, args ...any) {
	_ = l.s.fail(fmt.Errorf(format, args...))
}

// Settle waits until no flush or compaction is running or ready to start, and the statistics of all
// sstables are loaded. Measurements use it to model a disk that keeps up with the writes.
func (s *Store) Settle() error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	for ; s.diskErr() == nil; time.Sleep(100 * time.Microsecond) {
		if s.compactions.Running() { // Metrics is expensive, and delays the compaction
			time.Sleep(time.Millisecond)
			continue
		}
		if m := s.db.Metrics(); m.Flush.NumInProgress > 0 || m.Compact.NumInProgress > 0 || !m.Table.InitialStatsCollectionComplete {
			continue
		}
		if s.compactions.Idle() {
			break
		}
	}
	return s.diskErr()
}

// measureBlobs counts the references to blob files after Open.
func (s *Store) measureBlobs() error {
	return s.readError("the list of sstables", s.blobs.Measure(s.db))
}

// compactionsHeld reports that no compaction may start: during a corruption pause, and before the store
// is open. A failing pebble.Open does not wait for compactions that it started, and they crash the
// process. Compactions before groupTables would also mix partitions in one sstable.
func (s *Store) compactionsHeld() bool {
	return !s.damages.opened.Load() || s.damages.compactionsIn() > 0
}
