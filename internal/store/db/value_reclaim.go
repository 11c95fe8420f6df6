package db

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/vlog"
)

const (
	// A file is kept only if its live data exceeds 1/SmallestValueFile of the full file size. Every
	// Reclaim seals the last file, so a store with little traffic would otherwise accumulate small
	// files.
	SmallestValueFile = 64
	// UnknownFilesPerPass is the number of files with unknown garbage that one pass examines and
	// then keeps, unless the disk is full. It spreads the search after a crash over many passes.
	UnknownFilesPerPass = 256
	// dropsPerSync is the number of files without live data that share an fsync.
	dropsPerSync = 1024
)

// SyncValues fsyncs the value log.
func (db *DB) SyncValues() error {
	if err := db.values.Sync(); err != nil {
		return db.Fail(err)
	}
	return nil
}

// sweepValues removes the files that Pebble does not reference: those of commits lost in a crash,
// and those that a previous process did not get to delete.
func (db *DB) sweepValues() (err error) {
	files := db.values.Files.UpTo(math.MaxUint64)
	if len(files) == 0 {
		return nil
	}
	defer db.RecoverPanic("reading the value log index", &err)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindValue}, UpperBound: []byte{keys.KindValue + 1}})
	if err != nil {
		return db.ReadError("the value log index", err)
	}
	defer func() {
		if cerr := it.Close(); !integrity.IsCorruption(cerr) {
			err = errors.Join(err, db.ReadError("the value log index", cerr))
		}
	}()
	for _, n := range files {
		if it.SeekGE(keys.Value(n, 0, 0)) && binary.BigEndian.Uint64(it.Key()[1:]) == n {
			continue
		}
		if err := it.Error(); err != nil {
			if integrity.IsCorruption(err) {
				continue // keep the file, which may have live data
			}
			return db.ReadError("the value log index", err)
		}
		db.dropValueFile(n)
	}
	return nil
}

// dropValueFile deletes a file that Pebble no longer references.
func (db *DB) dropValueFile(n uint64) {
	db.values.Files.Drop(n)
	db.garbage.takeFile(n)
}

// LiveValue is a batch in the value log that Pebble references.
type LiveValue struct {
	Partition base.PartitionID
	At        base.Offset
	Ref       vlog.Ref
}

// valuePass is one pass of reclaimValues.
type valuePass struct {
	db *DB
	// floors caches the position of each partition's first data key. A sealed file gains no
	// references, so its batches below that position are garbage.
	floors map[base.PartitionID]base.RaftIndex
	dead   []uint64 // files that await drop
	freed  int64    // garbage in the dropped files
	left   int64    // garbage in the files that are mostly garbage but remain
	pins   map[base.ShardID]LogPin
}

// reclaimValues removes value log files that have no live data. It first moves the live batches of
// files that are mostly garbage into Pebble. It examines only files with enough counted garbage,
// and some of those with unknown garbage. It returns the bytes of garbage freed.
func (db *DB) reclaimValues(ctx context.Context) (freed int64, err error) {
	g := &db.garbage
	select {
	case g.passing <- struct{}{}:
		defer func() { <-g.passing }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	g.mu.Lock()
	g.scanned = true
	g.mu.Unlock()
	x := &valuePass{db: db, floors: make(map[base.PartitionID]base.RaftIndex), pins: make(map[base.ShardID]LogPin)}
	if err = x.run(ctx); err != nil {
		g.requestScan()
		return x.freed, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pins, g.left = x.pins, x.left
	return x.freed, nil
}

func (x *valuePass) run(ctx context.Context) error {
	db, g := x.db, &x.db.garbage
	if err := g.awaitRemovals(ctx); err != nil {
		return err
	}
	// A file that is still being written can gain a reference after it was examined. Sealing starts a new file, and
	// waits for the commits that have written to the old ones.
	last, err := db.values.Seal()
	if err != nil {
		return db.Fail(err)
	}
	// After a crash, the garbage of the files is unknown, and finding it takes a scan of each file's keys. One pass
	// examines only some of them, and the next continues at searchFrom. A full disk cannot wait for that.
	from, budget := g.searchFrom, UnknownFilesPerPass
	g.searchFrom = 0
	if db.volume.Full() {
		from, budget = 0, math.MaxInt
	}
	for _, n := range db.values.Files.UpTo(last) {
		if err := errors.Join(ctx.Err(), db.Failure()); err != nil {
			return err
		}
		f := g.ofFile(n)
		switch due := db.mostlyGarbage(n, f); {
		case !due && !f.Unknown:
			// The file is known to be mostly live.
		case slices.ContainsFunc(f.pins, db.owner.Pinned):
			// An earlier pass has found a live batch that could not be moved, and that is still so.
			x.leave(f)
		case !due && (n < from || budget == 0):
			// The garbage is unknown, and the file is outside this pass's part of the search.
			g.requestScan()
		default:
			kept, err := x.reclaim(ctx, n)
			if err != nil {
				return err
			}
			if kept && !due {
				budget--
				if budget == 0 {
					g.searchFrom = n + 1
				}
			}
		}
	}
	return x.drop()
}

// mostlyGarbage reports whether so little of a file is live that it should be removed.
func (db *DB) mostlyGarbage(n uint64, f fileGarbage) bool {
	size := db.values.Files.Size(n)
	return size-f.Bytes <= max(int64(float64(size)*(1-db.garbageRatio())), db.values.FileBytes()/SmallestValueFile)
}

// reclaimableValueBytes returns the counted garbage that reclaimValues can be expected to free.
func (db *DB) reclaimableValueBytes() (bytes int64) {
	db.garbage.mu.Lock()
	files := maps.Clone(db.garbage.files)
	db.garbage.mu.Unlock()
	for n, f := range files {
		if f.Bytes > 0 && db.mostlyGarbage(n, f) && !slices.ContainsFunc(f.pins, db.owner.Pinned) {
			bytes += f.Bytes
		}
	}
	return bytes
}

// reclaim examines a file, and removes it if it is mostly garbage and the rest can be moved. kept
// reports that too much of it is live.
func (x *valuePass) reclaim(ctx context.Context, n uint64) (kept bool, err error) {
	db := x.db
	// The examination replaces the file's count of garbage. A trim can delete more batches while it runs, so the count
	// is reset first, and the result is added to whatever has been counted by then.
	f := db.garbage.takeFile(n)
	defer func() { db.addToFile(n, f) }()
	live, used, err := x.liveValues(n)
	if errors.Is(err, storetype.ErrCorrupt) {
		return false, nil // the file's live data is unknown
	}
	if err != nil {
		return false, err
	}
	f = (fileGarbage{Bytes: max(0, db.values.Files.Size(n)-used)})
	if !db.mostlyGarbage(n, f) {
		return true, nil
	}
	all := false
	// If one batch cannot be moved, for example because it is still in a Raft log, the file has to stay. Moving the
	// other batches would then only store them twice.
	f.pins = db.owner.PinsOf(live)
	if f.pins == nil {
		all, err = db.owner.MoveValues(ctx, live)
		f.Unknown = !all // some batches may have been moved
	}
	if errors.Is(err, storetype.ErrFailed) || errors.Is(err, storetype.ErrClosed) || err != nil && ctx.Err() != nil {
		return false, err
	}
	if err != nil && !errors.Is(err, storetype.ErrDiskFull) && n != vlog.LostFile { // specific to this file or partition; continue with the others
		db.opts.Logger.Error("moving live data out of value log file failed; keeping the file", "file", db.values.Path(n), "err", err)
	}
	if !all {
		x.leave(f)
		return false, nil
	}
	x.dead, x.freed = append(x.dead, n), x.freed+f.Bytes
	// Files without live data are deleted together, to share an fsync. If batches were moved, they now take space
	// twice, and the next move may need that space.
	if len(live) > 0 || len(x.dead) == dropsPerSync {
		return false, x.drop()
	}
	return false, nil
}

// drop deletes the files in x.dead.
func (x *valuePass) drop() error {
	// This fsync also makes the preceding removals and moves durable.
	err := x.db.WriteDirectly(true, func(b *kv.Batch) (err error) {
		for i, first := 0, 0; i < len(x.dead); i++ {
			if i+1 == len(x.dead) || x.dead[i+1] != x.dead[i]+1 {
				from, _ := keys.ValueBounds(x.dead[first])
				_, to := keys.ValueBounds(x.dead[i])
				err, first = errors.Join(err, b.DeleteRange(from, to)), i+1
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, n := range x.dead {
		x.db.dropValueFile(n)
	}
	x.dead = x.dead[:0]
	x.db.unpinValues()
	return nil
}

// leave records the garbage of a file that cannot be removed yet, and the Raft logs that pin it.
func (x *valuePass) leave(f fileGarbage) {
	x.left += f.Bytes
	for _, v := range f.pins {
		if index := base.RaftIndex(v.At); v.Shard != 0 && f.Bytes > 0 && index >= x.db.owner.FirstLogged(v.Shard) {
			x.pins[v.Shard] = LogPin{x.pins[v.Shard].Bytes + f.Bytes, max(x.pins[v.Shard].Index, index)}
		}
	}
}

// ValuePin is a live batch that keeps its file from being removed.
type ValuePin struct {
	Partition base.PartitionID
	At        base.Offset
	Shard     base.ShardID // 0 if the partition does not exist or is not replicated
}

// liveValues returns the live batches of a file and their total size.
func (x *valuePass) liveValues(file uint64) (live []LiveValue, used int64, err error) {
	db := x.db
	defer db.RecoverPanic("reading the value log index", &err)
	db.work.ValueFilesExamined.Add(1)
	from, to := keys.ValueBounds(file)
	held, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, 0, db.ReadError("the value log index", err)
	}
	defer func() { err = errors.Join(err, db.ReadError("the value log index", held.Close())) }()
	data, err := held.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{
		LowerBound: []byte{keys.KindData}, UpperBound: []byte{keys.KindData + 1},
	}})
	if err != nil {
		return nil, 0, db.ReadError("the value log index", err)
	}
	defer func() { err = errors.Join(err, db.ReadError("the value log index", data.Close())) }()
	var key [keys.ValueLen]byte
	// seek moves data to a partition's first key at or after a position, and returns the key's
	// position, or MaxUint64 if there is none.
	seek := func(p base.PartitionID, at base.Offset) (base.RaftIndex, error) {
		db.work.ValueLookups.Add(1)
		keys.PutEntry(key[:], keys.KindData, p, at)
		if data.SeekGE(key[:keys.EntryLen]) && keys.EntryPartition(data.Key()) == p {
			return base.RaftIndex(keys.EntryOffset(data.Key())), nil
		}
		return math.MaxUint64, db.ReadError("the value log index", data.Error()) // the next seek would clear the error
	}
	// held lists every batch that was ever written to the file. Trims do not update that list, so a batch is live only
	// if its data key still exists, and still references this file.
	for ok := held.First(); ok; {
		v := LiveValue{
			Partition: base.PartitionID(binary.BigEndian.Uint64(held.Key()[9:])),
			At:        base.Offset(binary.BigEndian.Uint64(held.Key()[17:])),
		}
		next, cached := x.floors[v.Partition]
		if !cached {
			next, err = seek(v.Partition, 0)
			if err != nil {
				next = 0 // the keys of this file may still be readable
			}
			x.floors[v.Partition] = next
		}
		if next <= base.RaftIndex(v.At) {
			next, err = seek(v.Partition, v.At)
			if err != nil {
				return nil, 0, err
			}
		}
		// The batch is gone, and so are all up to the partition's next data key. One seek skips them.
		if next > base.RaftIndex(v.At) {
			keys.PutValue(key[:], file, v.Partition, base.Offset(next))
			ok = held.SeekGE(key[:])
			continue
		}
		b, err := data.ValueAndErr()
		if err != nil {
			return nil, 0, db.ReadError("the value log index", err)
		}
		// The key exists, but may have another value: compaction may have rewritten the batch, or a new leader may have
		// overwritten its Raft entry.
		v.Ref, ok = vlog.DecodeRef(b)
		if ok && v.Ref.File == file {
			live, used = append(live, v), used+int64(v.Ref.Size)
		}
		ok = held.Next()
	}
	return live, used, nil
}
