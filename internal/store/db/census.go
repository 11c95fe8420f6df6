package db

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

const (
	// censusIntervalMin is the shortest time between two measurements of a key kind.
	censusIntervalMin = time.Minute
	// staleShare is the share of a key range, as a divisor, that must be garbage before it is rewritten.
	staleShare = 16
	// Urgency divides the intervals of maintenance while the disk is full, and for UrgencyPeriod afterwards.
	// Space returns in steps, such as a table's rows and then its log. The first step may end the condition,
	// and leave the disk nearly full.
	Urgency, UrgencyPeriod = 64, time.Hour
	// quietShare is the share of a memtable, as a divisor, that a quiet store writes between two sweeps.
	quietShare = 256
)

// Pace returns the time between two passes that read the given bytes in search of garbage: an hour for
// each GiB, and no less than least. It is shorter if the disk is or recently was full.
func (db *DB) Pace(bytes int64, least time.Duration) time.Duration {
	d := max(least, time.Duration(bytes>>20)*(time.Hour>>10))
	if db.volume.FullWithin(UrgencyPeriod) {
		return d / Urgency
	}
	return d
}

// census measures the garbage in Pebble: the size of the entries in its sstables, less that of the entries
// that an iterator returns. It therefore needs no help from the code that deletes or overwrites a key,
// covers every key kind, and finds what an earlier process has left.
type census struct {
	// unchanged has a bit for each key kind that was not written or compacted since it was measured.
	unchanged atomic.Uint64
	// batchBytes is the measured garbage of the batches and their index, and otherBytes that of the rest.
	// Both count bytes before compression, which never delays a compaction. otherDiskBytes is the disk space of otherBytes.
	batchBytes, otherBytes, otherDiskBytes atomic.Int64
	// wroteWAL records a write for the sake of a compaction since the write-ahead log was emptied. Each such write is
	// flushed, and so takes a whole file.
	wroteWAL atomic.Bool

	mu     sync.Mutex // held during a sweep
	kinds  [keys.Kinds]kindCensus
	logged int64 // volume.logged at the last sweep
	files  int64 // the fewest sstables and blob files since mergeSmallFiles last looked at them
	// times has the last measurement of each large key kind, and storedTimes what censusSetting has. Both are nil before
	// the first sweep.
	times, storedTimes map[int]time.Time
}

// kindCensus is the last measurement of a key kind.
type kindCensus struct {
	at    time.Time // zero before the first sweep
	stale []tableRun
}

// tableRun is a set of sstables that overlap each other and no others.
type tableRun struct {
	from, to  []byte // inclusive
	tables    int
	files     float64 // the sstables, and their shares of the blob files that they reference
	newest    pebble.SeqNum
	fileBytes int64
	stored    int64 // keys and values, including those in blob files
	deletions bool
	unknown   bool // Pebble has yet to load the statistics of an sstable
	garbage   int64
	compacted bool // but a snapshot kept garbage, which counts until the next measurement
}

// changed records writes to the key kinds whose bits are set.
func (c *census) changed(kinds uint64) {
	if c.unchanged.Load()&kinds != 0 {
		c.unchanged.And(^kinds)
	}
}

// wrote records that a flush has added sstables, or that a compaction has replaced them.
func (c *census) wrote(tables []pebble.TableInfo) {
	for i := range tables {
		c.changed(1 << tables[i].Smallest.UserKey[0])
	}
}

// isBatchKind reports whether garbage.spans tracks the removals from a key kind.
func isBatchKind(kind byte) bool { return kind == keys.KindData || kind == keys.KindIndex }

// publish updates the totals.
func (c *census) publish() {
	var batches, others, othersOnDisk int64
	for kind := range c.kinds {
		for _, r := range c.kinds[kind].stale {
			if isBatchKind(byte(kind)) {
				batches += r.garbage
			} else {
				others += r.garbage
				othersOnDisk += afterCompression(r.garbage, r.stored, r.fileBytes)
			}
		}
	}
	c.batchBytes.Store(batches)
	c.otherBytes.Store(others)
	c.otherDiskBytes.Store(othersOnDisk)
}

// Sweep measures the garbage of the key kinds that have changed, as often as Pace allows, and frees it once
// there is as much as ReclaimDue waits for. It also merges partly used blob files and small files, and in a quiet
// store empties the write-ahead log. It reads keys, which takes long in a large store, and does nothing during another call.
func (db *DB) Sweep(ctx context.Context) (err error) {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	defer db.RecoverPanic("reclaiming space", &err)
	c := &db.census
	if !c.mu.TryLock() {
		return nil
	}
	defer c.mu.Unlock()
	defer c.publish()
	if err := db.Failure(); err != nil {
		return err
	}
	logged := db.wal.Written()
	if logged-c.logged < db.opts.MemTableBytes/quietShare && (c.wroteWAL.Load() || db.wal.Shrinkable() >= db.opts.MemTableBytes/4) &&
		!db.volume.Full() { // ReclaimPromptly decides then
		if err := db.shrinkWAL(); err != nil {
			return err
		}
		c.wroteWAL.Store(false)
	}
	c.logged = logged
	if err := db.takeCensus(ctx); err != nil {
		return err
	}
	c.publish()
	garbage, due := c.batchBytes.Load()+c.otherBytes.Load(), db.PromptBytes()
	if garbage >= due && !db.volume.Full() {
		due = db.dueBytes(db.kv.Metrics())
	}
	if garbage >= due {
		err = db.compactStale(ctx)
	}
	if err == nil {
		err = db.storeCensusTimes()
	}
	return errors.Join(err, db.reclaimBlobs(ctx), db.mergeSmallFiles(ctx), db.Failure())
}

// takeCensus measures the key kinds that are due.
func (db *DB) takeCensus(ctx context.Context) error {
	c := &db.census
	if c.unchanged.Load() == 1<<keys.Kinds-1 {
		return nil
	}
	if c.times == nil {
		if err := db.beginCensus(ctx); err != nil {
			return err
		}
	}
	all, err := db.tableRuns()
	if err != nil {
		return err
	}
	for kind, runs := range all {
		k, bit := &c.kinds[kind], uint64(1)<<kind
		if isBatchKind(byte(kind)) { // never overwritten without a deletion
			runs = slices.DeleteFunc(runs, func(r tableRun) bool { return !r.deletions && !r.unknown })
		}
		var size int64
		for _, r := range runs {
			size += r.fileBytes
		}
		now := db.opts.Clock.Now()
		large := db.Pace(size, 0) > censusIntervalMin
		if k.at.IsZero() && large { // a large store is not read at every start
			c.times[kind] = cmp.Or(c.times[kind], now)
			k.at = c.times[kind]
		}
		wait := !k.at.IsZero() && now.Sub(k.at).Abs() < db.Pace(size, censusIntervalMin)
		if wait || c.unchanged.Or(bit)&bit != 0 {
			continue
		}
		k.at, k.stale = now, nil
		if large {
			c.times[kind] = now
		}
		for _, r := range runs {
			if r.unknown {
				c.changed(bit)
				continue
			}
			live, err := db.liveBytes(ctx, r.from, r.to)
			if errors.Is(err, storetype.ErrCorrupt) {
				continue // cannot be compacted either, and is listed by Damages
			}
			if err != nil {
				c.changed(bit)
				return err
			}
			r.garbage = r.stored - live
			// A full disk admits few tombstones, so their garbage may never reach the usual share of a large table.
			if r.garbage > r.stored/staleShare || db.volume.Full() && r.garbage >= db.PromptBytes() {
				k.stale = append(k.stale, r)
			}
		}
	}
	return nil
}

// tableRuns returns the runs of each key kind, in key order.
func (db *DB) tableRuns() (all [keys.Kinds][]tableRun, err error) {
	levels, err := db.kv.SSTables()
	if err != nil {
		return all, db.ReadError("the list of sstables", err)
	}
	var tables []*pebble.SSTableInfo
	sharers := make(map[uint64]int) // by blob file
	for _, level := range levels {
		for i := range level {
			tables = append(tables, &level[i])
			for _, id := range level[i].GetBlobReferenceFiles() {
				sharers[uint64(id)]++
			}
		}
	}
	slices.SortFunc(tables, func(a, b *pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	var r *tableRun
	for _, t := range tables {
		from, to := t.Smallest.UserKey, t.Largest.UserKey
		if r == nil || bytes.Compare(from, r.to) > 0 {
			runs := &all[min(from[0], keys.Kinds-1)]
			*runs = append(*runs, tableRun{from: from})
			r = &(*runs)[len(*runs)-1]
		}
		if bytes.Compare(to, r.to) > 0 {
			r.to = to
		}
		r.tables++
		r.files++
		for _, id := range t.GetBlobReferenceFiles() {
			r.files += 1 / float64(sharers[uint64(id)])
		}
		r.newest = max(r.newest, t.LargestSeqNum)
		r.fileBytes += int64(t.Size)
		r.stored += int64(t.TableStats.RawKeySize + t.TableStats.RawValueSize)
		r.deletions = r.deletions || t.TableStats.NumDeletions > 0
		// An sstable with only a deletion of range keys has no entries; see overlap.
		r.unknown = r.unknown || t.TableStats.NumEntries == 0 && t.TableStats.CompressionType == nil
	}
	return all, nil
}

// liveBytes returns the size of the keys from one key to another, inclusive, and of their values. It reads
// no blob file.
func (db *DB) liveBytes(ctx context.Context, from, to []byte) (live int64, err error) {
	const trailerBytes = 8 // Pebble counts it as part of a key
	var n int64
	err = db.VisitKeys(from, append(slices.Clip(to), 0), func(it *kv.Iterator) bool {
		v := it.LazyValue()
		live += int64(len(it.Key()) + trailerBytes + v.Len())
		n++
		return ctx.Err() == nil
	})
	db.work.CensusKeys.Add(n)
	return live, errors.Join(err, ctx.Err())
}

// compactStale compacts the runs that hold garbage. A run that fails, as for lack of space, does not keep
// the others from being freed.
func (db *DB) compactStale(ctx context.Context) (err error) {
	if err := db.garbage.awaitRemovals(ctx); err != nil { // their Pebble snapshots would keep the garbage
		return err
	}
	for kind := range db.census.kinds {
		k := &db.census.kinds[kind]
		var left []tableRun
		for _, r := range k.stale {
			freed, failed := db.compactRun(ctx, &r)
			if failed != nil && err == nil {
				err = fmt.Errorf("reclaiming space of keys %x to %x: %w", r.from, r.to, failed)
			}
			if !freed {
				left = append(left, r)
			}
		}
		k.stale = left
	}
	return err
}

// compactRun compacts a run, and reports whether that has freed its garbage.
//
// A compaction keeps the entries that a Pebble snapshot can read, in the same sstable as those that replace
// them. Pebble only moves an sstable that overlaps no other, or leaves it in the bottom level. Once the
// snapshot is closed, compactRun therefore calls overlap.
func (db *DB) compactRun(ctx context.Context, r *tableRun) (freed bool, err error) {
	if err := ctx.Err(); err != nil || r.compacted {
		return false, err
	}
	db.CloseRetired()
	end, before := append(slices.Clip(r.to), 0), db.kv.Metrics().Snapshots
	if r.tables == 1 && r.newest > 0 { // Pebble zeroes the sequence number of an entry that hides no other
		if before.Count > 0 && before.EarliestSeqNum <= r.newest {
			return false, nil
		}
		to := r.to // stays clear of the next sstable
		if bytes.Equal(r.from, to) {
			to = end
		}
		if err := db.overlap(r.from, to); err != nil {
			return false, err
		}
		r.tables++
	}
	if err := db.compactions.CompactInSlices(ctx, db.kv, r.from, end); err != nil {
		return false, err
	}
	if db.kv.Metrics().Snapshots.PinnedKeys == before.PinnedKeys {
		return true, nil
	}
	r.compacted = true
	db.census.changed(1 << r.from[0])
	return false, nil
}

// overlap makes the next compaction of the keys in [from, to) rewrite their sstables. It writes a deletion of range
// keys, of which the store has none, and so does not affect other keys.
func (db *DB) overlap(from, to []byte) error {
	db.census.wroteWAL.Store(true)
	return db.WriteDirectly(false, func(b *kv.Batch) error { return b.RangeKeyDelete(from, to) })
}
