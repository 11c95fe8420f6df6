package store

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/openfiles"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// maxBlobReferences is the number of blob files that the sstables of a key range may reference
// before a compaction rewrites their values. Each memtable produces one, so values are not
// rewritten below 16,000 memtables.
const maxBlobReferences = 16_000

// blobGarbageRatio is the fraction of all values that must be garbage before partially used files
// are rewritten.
const blobGarbageRatio = 0.5

// pebbleOptions returns Pebble's options, whose values were chosen by measurement.
func (s *Store) pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FS:                          diskfs.TableBufferFS{FS: logStepFS{markerFS{s.wal}, s.volume}},
		FormatMajorVersion:          pebble.FormatNewest,
		MemTableSize:                uint64(s.opts.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		MaxOpenFiles:                openfiles.Tables(),
		FlushSplitBytes:             128 << 20,
		// Free the space of range deletions from retention without waiting for a regular flush.
		FlushDelayDeleteRange:      5 * time.Second,
		CompactionConcurrencyRange: func() (int, int) { return 1, 2 },
		L0CompactionThreshold:      2,
		L0StopWritesThreshold:      1000,
		Logger:                     pebbleLogger{s},
	}
	for i := range o.TargetFileSizes {
		o.TargetFileSizes[i] = s.volume.scaled(64<<20, 2)
	}
	o.EnsureDefaults()
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           256,
			MaxBlobReferenceDepth: maxBlobReferences,
			TargetGarbageRatio:    s.blobRewriteRatio(),
			RewriteMinimumAge:     s.opts.blobMinAge,
		}
	}
	o.Experimental.SpanPolicyFunc = s.tableSpan
	// Batches are either already compressed or intentionally uncompressed.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	o.EventListener = s.events()
	s.wal.listen(o.EventListener)
	return o
}

// events returns the listener for Pebble's background events.
func (s *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: s.backgroundError,
		DataCorruption:  s.fileDamaged, // the affected read also returns the error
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
