package db

import (
	"context"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/volume"
)

// Work counts what tests check not to grow with the stored size.
type Work struct{ ValueFilesExamined, ValueLookups, CensusKeys atomic.Int64 }

// Internals are the parts of a DB that tests inspect or drive. Those tests are in package store, because they write partitions.
type Internals struct {
	*Work
	WAL         *volume.WAL
	Compactions *tuning.Scheduler
	Record      *integrity.Record
	// UnchangedKinds is census.unchanged, and GroupSize is tableGroup.size.
	UnchangedKinds, GroupSize *atomic.Uint64

	AwaitRemovals func(context.Context) error
	FileGarbage   func(file uint64) (bytes int64, unknown bool)
	Overlap       func(from, to []byte) error
	LiveBytes     func(ctx context.Context, from, to []byte) (int64, error)
	ReclaimBlobs  func(context.Context) error
	ReclaimValues func(context.Context) (int64, error)
	ShrinkWAL     func() error
	TableSpan     func(from []byte) (pebble.SpanPolicy, []byte, error)
}

// Inspect returns the internals of db, for tests.
func Inspect(db *DB) Internals {
	return Internals{
		Work: &db.work, WAL: db.wal, Compactions: db.compactions, Record: db.damages.record,
		UnchangedKinds: &db.census.unchanged, GroupSize: &db.group.size,
		AwaitRemovals: db.garbage.awaitRemovals, Overlap: db.overlap, LiveBytes: db.liveBytes, ReclaimBlobs: db.reclaimBlobs,
		ReclaimValues: db.reclaimValues, ShrinkWAL: db.shrinkWAL, TableSpan: db.tableSpan,
		FileGarbage: func(file uint64) (int64, bool) {
			f := db.garbage.ofFile(file)
			return f.Bytes, f.Unknown
		},
	}
}
