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

const (
	// tableBytes is the target size of an sstable, including the values that it references.
	tableBytes = 64 << 20
	// largeTableLevel is the first level, counting only those in use, whose sstables are largeTableFactor
	// times as large. It exists from about 70 GiB, where each file's heap and time in Open begin to matter.
	largeTableLevel, largeTableFactor = 5, 4
	// bottomLevel is the last level of the LSM tree.
	bottomLevel = 6
	// manifestBytes is the size above which Pebble starts a new manifest, once the changes outweigh the
	// list of files. Open replays all changes.
	manifestBytes = 4 << 20
)

// blobGarbageRatio is the fraction of all values that must be garbage before partially used files
// are rewritten.
const blobGarbageRatio = 0.5

// pebbleOptions returns Pebble's options, whose values were chosen by measurement.
func (s *Store) pebbleOptions() *pebble.Options {
	k := s.opts.Shrink
	o := &pebble.Options{
		FS:                          diskfs.TableBufferFS{FS: logStepFS{markerFS{s.wal}, s.volume}},
		FormatMajorVersion:          pebble.FormatNewest,
		MemTableSize:                uint64(s.opts.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		MaxOpenFiles:                int(k.share(int64(openfiles.Tables()))),
		MaxManifestFileSize:         k.share(manifestBytes),
		LBaseMaxBytes:               k.share(k.tables(tableBytes)),
		FlushSplitBytes:             k.tables(2 * tableBytes),
		// Free the space of range deletions from retention without waiting for a regular flush.
		FlushDelayDeleteRange:      5 * time.Second,
		CompactionConcurrencyRange: func() (int, int) { return 1, 2 },
		L0CompactionThreshold:      2,
		L0StopWritesThreshold:      1000,
		Logger:                     pebbleLogger{s},
	}
	for i := range o.TargetFileSizes {
		o.TargetFileSizes[i] = s.blobs.tableBytes
		if i >= largeTableLevel {
			o.TargetFileSizes[i] *= largeTableFactor
		}
	}
	o.EnsureDefaults()
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           256,
			MaxBlobReferenceDepth: s.blobs.depth(),
			TargetGarbageRatio:    s.blobRewriteRatio(),
			RewriteMinimumAge:     s.opts.blobMinAge,
		}
	}
	o.Experimental.SpanPolicyFunc = s.tableSpan
	// Batches are either already compressed or intentionally uncompressed. The profile is a copy, because
	// Pebble ignores tableSpan's request to compress the index if it finds the address of its own.
	uncompressed := *pebble.DBCompressionNone.Levels[0]
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.UniformDBCompressionSettings(&uncompressed) })
	o.EventListener = s.events()
	return o
}

// events returns the listener for Pebble's background events.
func (s *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: s.backgroundError,
		DataCorruption:  s.fileDamaged, // the affected read also returns the error
		WALCreated: func(pebble.WALCreateInfo) {
			s.wal.created()
			s.rangeDeletions.Store(0)
		},
		FlushBegin: func(pebble.FlushInfo) {
			s.wal.flushBegan()
			s.group.stale.Store(true)
		},
		FlushEnd: func(f pebble.FlushInfo) {
			s.wal.flushEnded()
			s.blobs.flushed(f)
			s.rounds.flushed()
			s.census.wrote(f.Output)
		},
		TableIngested:   func(pebble.TableIngestInfo) { s.rounds.flushed() },
		CompactionBegin: s.blobs.compactionBegan,
		CompactionEnd: func(c pebble.CompactionInfo) {
			s.blobs.compactionEnded(c)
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
