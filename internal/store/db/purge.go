package db

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/purge"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/vlog"
)

// UploadDir is the subdirectory for the checkpoints that a backup is uploading.
const UploadDir = "uploading"

// purgePatience is how long a file may stay in use before Purge fails.
const purgePatience = time.Minute

// PurgeOptions configure Purge.
type PurgeOptions struct {
	// Partitions, which may have been dropped, limits the purge. Empty means all.
	Partitions []base.PartitionID
	// ReleaseLogs removes the applied entries from the Raft logs of partitions.
	ReleaseLogs func(context.Context, []base.PartitionID) error
	Report      progress.Reporter
}

// Purge returns once no file of the directory holds a key or a value that was deleted from the database before the call.
// Unlike Reclaim, it rewrites a file for any amount of garbage. Writes continue meanwhile. A corrupt file, or one that stays
// in use, is an error, but Purge continues with the other kinds of file.
func (db *DB) Purge(ctx context.Context, o PurgeOptions) (err error) {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	defer db.RecoverPanic("erasing deleted data", &err)
	o.Partitions = slices.Sorted(slices.Values(o.Partitions))
	// A merge that was planned before a deletion could write the deleted key as a bound, after the purge has passed it.
	select {
	case db.garbage.merging <- struct{}{}:
		defer db.garbage.endMerging()
	case <-ctx.Done():
		return ctx.Err()
	}
	d := purgeDB(db, o.Report)
	removed := db.garbage.spansOf(o.Partitions)
	var lastValues, manifest uint64
	for _, do := range []func() error{
		func() (err error) { lastValues, err = db.purgeValues(ctx, &o); return err },
		func() error { return salvage.RemoveKept(db.plainFS, db.opts.Dir) },
		func() error { return purgeTables(ctx, db, d, o.Partitions) },
		func() error { return d.RewriteBlobs(ctx) },
		func() (err error) { manifest, err = d.ReplaceManifest(ctx); return err },
		func() error { return db.purgeWAL(ctx, &o) },
		func() error { return awaitRemoval(ctx, db, d, manifest, lastValues) },
	} {
		if stop := cmp.Or(ctx.Err(), db.Usable(), db.Failure()); stop != nil {
			return stop
		}
		err = errors.Join(err, do())
	}
	if err == nil {
		db.garbage.purged(removed)
	}
	if integrity.IsCorruption(err) && !errors.Is(err, storetype.ErrCorrupt) {
		err = fmt.Errorf("%w: %w", storetype.ErrCorrupt, err)
	}
	if errors.Is(err, purge.ErrNoSpace) || errors.Is(err, diskfs.ErrNoSpaceForTable) {
		err = fmt.Errorf("%w: %w", storetype.ErrDiskFull, err)
	}
	return cmp.Or(db.Failure(), err)
}

// purgeDB returns the database for package purge. The caller must hold garbage.merging while it uses the result.
func purgeDB(db *DB, report progress.Reporter) *purge.DB {
	// Package purge writes only through Apply. It needs DebugCurrentVersion, whose result no wrapper can name.
	return &purge.DB{Pebble: kv.PebbleDB(db.kv), FS: db.opts.FS, Dir: db.opts.Dir, Report: report,
		Apply: func(build func(*pebble.Batch) error) error {
			return db.applyNoChange(func(b *kv.Batch) error { return build(kv.PebbleBatch(b)) })
		},
		Compact:        func(ctx context.Context, from, to []byte) error { return db.compactions.Compact(ctx, db.kv, from, to) },
		Merge:          func(ctx context.Context, from, to []byte) error { return db.compactions.Merge(ctx, db.kv, from, to) },
		Cut:            db.blobs.Cut,
		SmallFileBytes: db.opts.MemTableBytes / smallFileShare,
		SpareBytes:     func() int64 { return db.volume.Probe().Spare },
		Tidy:           func() error { return cmp.Or(db.Usable(), db.Failure(), db.owner.CloseOldViews(db.opts.Clock.Now())) },
	}
}

// applyNoChange writes a batch that changes no key, and that a backup therefore does not need.
func (db *DB) applyNoChange(build func(*kv.Batch) error) error {
	db.census.wroteWAL.Store(true)
	return db.writing("writing to the database", func() error {
		b := db.kv.NewBatch()
		return errors.Join(build(b), db.kv.ApplyUncaptured(b, false), b.Close())
	})
}

func purgeTables(ctx context.Context, db *DB, d *purge.DB, partitions []base.PartitionID) error {
	if err := db.flush(); err != nil {
		return err
	}
	last, err := d.AwaitSnapshots(ctx)
	if err != nil {
		return err
	}
	return d.RewriteTables(ctx, purge.Spans(partitions), last)
}

func (db *DB) purgeWAL(ctx context.Context, o *PurgeOptions) error {
	return o.Report.Await(ctx, "emptying the write-ahead log", purgePatience, func() ([]string, error) {
		inUse, err := db.wal.Erase(db.flush)
		if inUse {
			return []string{"another program has a file open"}, err
		}
		return nil, err
	})
}

// awaitRemoval waits for the removal of the obsolete files, and of the staged snapshots. Value log files count up to a number.
func awaitRemoval(ctx context.Context, db *DB, d *purge.DB, manifest, lastValues uint64) error {
	staged, tidy := db.fs.PathJoin(db.opts.Dir, StagedRoot), d.Tidy
	d.Tidy = func() error { db.owner.SweepSegments(); return tidy() }
	live := db.values.Files.UpTo(lastValues)
	return d.AwaitRemoval(ctx, []string{vlog.Dir, StagedRoot, UploadDir}, manifest, func(path string) bool {
		if n, ok := vlog.FileNumber(db.fs.PathBase(path)); ok {
			_, found := slices.BinarySearch(live, n)
			return n <= lastValues && !found
		}
		below, ok := strings.CutPrefix(path, staged)
		name, _, _ := strings.Cut(strings.TrimPrefix(filepath.ToSlash(below), "/"), "/")
		return ok && strings.HasSuffix(path, ".sst") && db.owner.OwnsStaged(name)
	})
}

// purgeValues removes the value log files that have deleted batches of the partitions, after moving their other batches.
// It returns the number of the last file that it has examined.
func (db *DB) purgeValues(ctx context.Context, o *PurgeOptions) (last uint64, err error) {
	last, err = db.values.Seal()
	if err != nil {
		return 0, db.Fail(err)
	}
	files := db.values.Files.UpTo(last)
	var corrupt error
	return last, errors.Join(o.Report.Await(ctx, "rewriting the value log", purgePatience, func() (left []string, err error) {
		var kept []uint64
		var pinned []base.PartitionID
		for i, n := range files {
			o.Report("rewriting the value log", i, len(files))
			done, pins, err := db.purgeValueFile(ctx, n, o.Partitions)
			if errors.Is(err, storetype.ErrCorrupt) {
				corrupt = cmp.Or(corrupt, fmt.Errorf("rewriting %s: %w", db.values.Path(n), err))
			} else if err != nil {
				return nil, err
			} else if !done {
				kept, left = append(kept, n), append(left, db.values.Path(n))
			}
			for _, v := range pins {
				pinned = append(pinned, v.Partition)
			}
		}
		files = kept
		if len(pinned) > 0 {
			err = o.ReleaseLogs(ctx, pinned)
		}
		return left, err
	}), corrupt)
}

// purgeValueFile is purgeValues for one file. pins are the batches that keep it from being done.
func (db *DB) purgeValueFile(ctx context.Context, n uint64, partitions []base.PartitionID) (done bool, pins []ValuePin, err error) {
	select {
	case db.garbage.passing <- struct{}{}:
		defer func() { <-db.garbage.passing }()
	case <-ctx.Done():
		return false, nil, ctx.Err()
	}
	listed, err := db.countListed(n, partitions)
	if err != nil || len(partitions) > 0 && listed == 0 {
		return true, nil, err
	}
	x := &valuePass{db: db, floors: make(map[base.PartitionID]base.RaftIndex), dead: []uint64{n}}
	live, used, err := x.liveValues(n)
	for _, v := range live {
		if _, found := slices.BinarySearch(partitions, v.Partition); found {
			listed--
		}
	}
	if err != nil || used >= db.values.Files.Size(n) || len(partitions) > 0 && listed == 0 {
		return true, nil, err
	}
	pins = db.owner.PinsOf(live)
	if pins != nil {
		return false, pins, nil
	}
	if all, err := db.owner.MoveValues(ctx, live); !all {
		return false, nil, err
	}
	return true, nil, x.drop()
}

// countListed returns how many batches of the partitions a value log file has, whether or not they are live.
func (db *DB) countListed(file uint64, partitions []base.PartitionID) (n int, err error) {
	from, to := keys.ValueBounds(file)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return 0, db.ReadError("the value log index", err)
	}
	for _, id := range partitions {
		end := keys.Value(file, id+1, 0)
		for ok := it.SeekGE(keys.Value(file, id, 0)); ok && string(it.Key()) < string(end); ok = it.Next() {
			n++
		}
		if !it.Valid() {
			break
		}
	}
	return n, db.ReadError("the value log index", it.Close())
}
