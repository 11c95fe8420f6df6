package db

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

// positions holds the ends of data keys, by partition.
type positions map[base.PartitionID][]base.Offset

// DamagedValueFiles returns the base names of the value log files that are recorded as damaged, or are missing.
func (db *DB) DamagedValueFiles() (names []string) {
	for _, n := range db.suspectValueFiles() {
		if n != vlog.LostFile {
			names = append(names, vlog.FileName(n))
		}
	}
	return names
}

func (db *DB) suspectValueFiles() []uint64 {
	recorded := db.damages.record.Names()
	return slices.DeleteFunc(db.values.Files.UpTo(math.MaxUint64), func(n uint64) bool {
		return db.values.Files.Size(n) > 0 && !slices.Contains(recorded, vlog.FileName(n))
	})
}

// checkValueFiles reports the holes in the damaged and missing value log files. It removes those files that have none,
// because a backup could not read them.
func (db *DB) checkValueFiles(ctx context.Context) error {
	for _, n := range db.suspectValueFiles() {
		live, holes, err := db.holesIn(ctx, n)
		switch {
		case err == nil && len(holes) > 0:
			err = db.reportHoles(n, holes)
		case err == nil && !db.opts.ReadOnly && db.owner.PinsOf(live) == nil:
			var all bool
			all, err = db.owner.MoveValues(ctx, live)
			if all {
				err = (&valuePass{db: db, dead: []uint64{n}}).drop()
			}
		}
		if err != nil && !errors.Is(err, storetype.ErrCorrupt) && !errors.Is(err, storetype.ErrDiskFull) { // the next Open tries again
			return err
		}
	}
	gone := slices.DeleteFunc(db.damages.record.Names(), func(name string) bool {
		n, ok := vlog.FileNumber(name)
		return !ok || db.values.Files.Size(n) > 0
	})
	return db.damages.record.Remove(gone...)
}

// examineRecordedValueFiles reports the holes of the value log files in which a read has failed, once for each file.
func (db *DB) examineRecordedValueFiles() error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	for _, name := range db.damages.record.Names() {
		n, ok := vlog.FileNumber(name)
		db.damages.mu.Lock()
		known := db.damages.reported[db.values.Path(n)] || slices.Contains(db.damages.examined, n)
		db.damages.mu.Unlock()
		if !ok || known {
			continue
		}
		if err := db.examineValueFile(n); err != nil {
			return err
		}
		db.damages.mu.Lock()
		db.damages.examined = append(db.damages.examined, n)
		db.damages.mu.Unlock()
	}
	return nil
}

// valueFileLost reports the holes of a value log file that was deleted while the store was open.
func (db *DB) valueFileLost(n uint64) {
	if err := db.examineValueFile(n); err != nil {
		db.report(db.values.Path(n), Damage{File: db.values.Path(n), Err: errors.Join(db.missingValueFileError(n), err)})
	}
}

// examineValueFile reports the holes of a value log file.
func (db *DB) examineValueFile(n uint64) error {
	_, holes, err := db.holesIn(context.Background(), n)
	if err != nil || len(holes) == 0 {
		return err
	}
	return db.reportHoles(n, holes)
}

// holesIn returns the live batches of a value log file, and those of them that cannot be read.
func (db *DB) holesIn(ctx context.Context, n uint64) (live []LiveValue, holes positions, err error) {
	defer db.values.Files.Release(db.values.Files.Hold()) // a file that is reclaimed meanwhile would look damaged
	live, _, err = (&valuePass{db: db, floors: make(map[base.PartitionID]base.RaftIndex)}).liveValues(n)
	d, holes := &DataIter{db: db}, make(positions)
	for i := 0; i < len(live) && err == nil; i++ {
		v := &live[i]
		d.buf = slices.Grow(d.buf[:0], int(v.Ref.Size))[:v.Ref.Size]
		if err = d.readValue(&v.Ref, d.buf); err == nil {
			_, err = recordbatch.Verify(d.buf)
		}
		if IsUnreadableBatch(err) {
			holes[v.Partition], err = append(holes[v.Partition], v.At), nil
		}
		err = cmp.Or(err, ctx.Err())
	}
	return live, holes, errors.Join(err, d.closeFile())
}

// reportHoles reports the partitions and the replicas that have holes in a value log file.
func (db *DB) reportHoles(n uint64, holes positions) error {
	path := db.values.Path(n)
	d := Damage{File: path, Err: fmt.Errorf("%w: %s has unreadable batches", storetype.ErrCorrupt, path)}
	if _, err := db.opts.FS.Stat(path); err != nil || db.values.Files.Size(n) == 0 {
		d.Err = db.missingValueFileError(n)
	}
	if n == vlog.LostFile {
		d.File = ""
	}
	for _, id := range slices.Sorted(maps.Keys(holes)) {
		st, err := db.StoredState(id)
		if err != nil {
			return err
		}
		d.spans = append(d.spans, partitionSpan(id, id))
		if st.Shard != 0 {
			db.ShardDamaged(st.Shard, d.Err)
		}
	}
	db.report(path, d)
	return nil
}

// StoredState returns a partition's state without opening it. It is zero if the partition has none.
func (db *DB) StoredState(id base.PartitionID) (st layout.PartitionState, err error) {
	v, ok, err := db.GetKey(keys.Partition(keys.KindState, id))
	if ok && st.Decode(v) != nil {
		return st, fmt.Errorf("%w: the state of partition %d cannot be decoded", storetype.ErrCorrupt, id)
	}
	return st, err
}

// UnreadableBatches returns the holes in the value log files that are known to be damaged, or with full those in all local
// batches. A position may occur twice. The caller must have called BeginRead.
func (db *DB) UnreadableBatches(ctx context.Context, full bool) (found positions, err error) {
	found = make(positions)
	if full {
		err = db.findAllHoles(ctx, found)
	}
	for _, n := range db.suspectValueFiles() {
		_, more, failed := db.holesIn(ctx, n)
		for id, at := range more {
			found[id] = append(found[id], at...)
		}
		err = cmp.Or(err, failed)
	}
	return found, err
}

func (db *DB) findAllHoles(ctx context.Context, found positions) error {
	it, err := db.NewDataIter(db.kv, &pebble.IterOptions{LowerBound: []byte{keys.KindData}, UpperBound: []byte{keys.KindData + 1}})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		if _, remote := it.RemoteRef(); !remote {
			_, err = it.Verify(it.Batch())
		}
		if id := keys.EntryPartition(it.Key()); IsUnreadableBatch(err) {
			found[id], err = append(found[id], keys.EntryOffset(it.Key())), nil
		}
		err = cmp.Or(err, ctx.Err())
	}
	return errors.Join(err, it.Close())
}

// IsUnreadableBatch reports whether an error from reading and verifying a batch means that the batch is damaged.
func IsUnreadableBatch(err error) bool {
	return err != nil && (integrity.IsCorruption(err) || errors.Is(err, recordbatch.ErrCorrupt) ||
		errors.Is(err, recordbatch.ErrUnsupportedMagic) || errors.Is(err, recordbatch.ErrUnsupportedCodec))
}
