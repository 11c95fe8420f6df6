package store

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/openfiles"
)

// maxBlobReferences is how many blob files the tables of a key range may refer to
// before a compaction writes their values anew. Each memtable makes one, so that
// values are not rewritten below 16,000 memtables.
const maxBlobReferences = 16_000

// blobGarbageRatio is the share of all values that must be unused before files
// that are used in part are written anew.
const blobGarbageRatio = 0.5

// pebbleOptions are the settings that the design measured.
func (s *Store) pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FS:                          tableBufferFS{logStepFS{markerFS{s.wal}, s.volume}},
		FormatMajorVersion:          pebble.FormatNewest,
		MemTableSize:                uint64(s.opts.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		MaxOpenFiles:                openfiles.Tables(),
		FlushSplitBytes:             128 << 20,
		// Space that retention freed comes back without waiting for a flush.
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
	// Batches arrive compressed, or are meant not to be.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	o.EventListener = s.events()
	s.wal.listen(o.EventListener)
	return o
}

// events are the background happenings that matter to the store.
func (s *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: s.backgroundError,
		DataCorruption:  s.fileDamaged, // the read that met it returns the error
	}
}

// pebbleLogger hands Pebble's messages to the store's logger. Its Fatalf is
// where Pebble would end the process: it fails the store instead.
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
