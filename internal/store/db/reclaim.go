package db

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
)

const (
	// reclaimGapBytes is the largest live part of a partition that Reclaim includes in order to
	// compact the garbage before and after it in one pass. Only the live keys are rewritten, not
	// their values.
	reclaimGapBytes = 64 << 20
	// ReclaimDueBytes is the minimum garbage for which ReclaimDue rewrites keys.
	ReclaimDueBytes = 1 << 20
	// dueValueFiles is the garbage, in full value log files, for which ReclaimDue always acts. With
	// less, it would often move batches that the next trim removes.
	dueValueFiles = 16
	// smallStoreMemTables is the size of all sstables, in memtables, up to which Reclaim rewrites
	// keys for any garbage.
	smallStoreMemTables = 4
)

// garbage tracks removed data that may still occupy disk space.
//
// Pebble frees a blob file once no sstable references it. The sstables hold only keys and are so
// small that Pebble may never compact them while the Log is small or idle, so Reclaim compacts them
// explicitly.
type garbage struct {
	// wasBackedUp and isBackedUp are savedGarbage.BackedUp at Open and at Close.
	wasBackedUp bool
	isBackedUp  atomic.Bool

	// searched is owned by ReclaimPromptly. It records that the value log was scanned since the disk
	// became full.
	searched bool

	// passing is held during reclaimValues, which owns searchFrom: the file at which the search for
	// unknown garbage resumes.
	passing    chan struct{}
	searchFrom uint64
	// counting waits for countRemovals.
	counting sync.WaitGroup
	// merging is held during Purge, reclaimBlobs and mergeSmallFiles, because merges must not overlap.
	// Lock order: census.mu, merging, passing.
	merging chan struct{}

	mu    sync.Mutex // lock order: mu, vlog.Files.mu
	spans map[base.PartitionID]garbageSpan
	bytes int64 // sum over spans, less what the value log has freed of it
	// files holds the garbage of the value log by file. removals are not yet counted in it, and
	// have queuedSpans spans in total.
	files       map[uint64]fileGarbage
	removals    []*removal
	queuedSpans int
	// scanned is false if the value log needs a pass regardless of its counted garbage: after Open,
	// after an incomplete pass, and while files with unknown garbage await examination.
	scanned bool
	// left is the garbage that the last pass could not free. pins are the shards whose Raft logs
	// are the cause.
	left int64
	pins map[base.ShardID]LogPin
}

// LogPin is garbage that stays until a Raft log is compacted beyond an index.
type LogPin struct {
	Bytes int64
	Index base.RaftIndex
}

type garbageSpan struct {
	bytes int64
	// upTo is the offset below which data was removed.
	upTo base.Offset
	// live is the partition's approximate remaining size.
	live int64
}

// AddGarbage records that a partition has lost bytes of batches below an offset. live is its remaining size.
func (db *DB) AddGarbage(id base.PartitionID, bytes int64, upTo base.Offset, live int64) {
	db.KeepGarbage(id, bytes, upTo, live)
	if live == 0 {
		db.partitionEmptied(bytes)
	}
}

// KeepGarbage is AddGarbage without the signal for an emptied partition.
func (db *DB) KeepGarbage(id base.PartitionID, bytes int64, upTo base.Offset, live int64) {
	g := &db.garbage
	if bytes <= 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.spans == nil {
		g.spans = make(map[base.PartitionID]garbageSpan)
	}
	s := g.spans[id]
	g.spans[id] = garbageSpan{bytes: s.bytes + bytes, upTo: max(s.upTo, upTo), live: live}
	g.bytes += bytes
}

// PinnedByLog returns the garbage that the last pass over the value log has left because of a shard's Raft log.
func (db *DB) PinnedByLog(id base.ShardID) LogPin {
	db.garbage.mu.Lock()
	defer db.garbage.mu.Unlock()
	return db.garbage.pins[id]
}

// RequestValueScan makes the next reclamation pass over the value log, whatever its counted garbage.
func (db *DB) RequestValueScan() { db.garbage.requestScan() }

// tryMerging takes merging if it is free, and reports whether it did.
func (g *garbage) tryMerging() bool {
	select {
	case g.merging <- struct{}{}:
		return true
	default:
		return false
	}
}

func (g *garbage) endMerging() { <-g.merging }

func (g *garbage) hasScanned() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.scanned
}

func (g *garbage) requestScan() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.scanned = false
}

// take returns and clears the recorded spans, which the caller must reclaim, if they hold at least
// bytesMin.
func (g *garbage) take(bytesMin int64) (spans map[base.PartitionID]garbageSpan) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.bytes >= bytesMin {
		spans, g.spans, g.bytes = g.spans, nil, 0
	}
	return spans
}

// GarbageBytes returns the approximate bytes of deleted and overwritten data that Reclaim and Sweep have
// yet to free, before compression. Batches count as soon as they are removed, and other keys once Sweep has measured them.
func (db *DB) GarbageBytes() int64 {
	return max(db.garbage.total(), db.census.batchBytes.Load()) + db.census.otherBytes.Load()
}

// spansOf returns a copy of the spans of some partitions, or of all if ids is empty. ids must be sorted.
func (g *garbage) spansOf(ids []base.PartitionID) map[base.PartitionID]garbageSpan {
	g.mu.Lock()
	defer g.mu.Unlock()
	spans := maps.Clone(g.spans)
	maps.DeleteFunc(spans, func(id base.PartitionID, _ garbageSpan) bool {
		_, found := slices.BinarySearch(ids, id)
		return len(ids) > 0 && !found
	})
	return spans
}

// purged records that the batches of a result of spansOf have left the disk. The spans stay, for the other kinds of keys.
func (g *garbage) purged(spans map[base.PartitionID]garbageSpan) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, then := range spans {
		if now, ok := g.spans[id]; ok {
			freed := min(then.bytes, now.bytes-1) // KeepGarbage ignores an empty span
			now.bytes -= freed
			g.spans[id] = now
			g.bytes = max(0, g.bytes-freed)
		}
	}
}

// total returns the bytes of removed batches that Reclaim has yet to free.
func (g *garbage) total() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.bytes + g.left
}

// Reclaim frees the disk space of removed data, and returns when files that hold only garbage are
// deleted or about to be. A value file that is more than half live is left unchanged, and so are
// the blob files while they are more than half live in total.
//
// Freeing data in Pebble rewrites the adjacent keys, at worst all of them, but not their values.
// A large store therefore leaves that to Pebble's own compactions until as much was removed as
// would be rewritten, or the disk is full.
//
// The error is ErrClosed, ErrFailed, ctx's error, or that of a failed read. The next call retries
// whatever was not reclaimed.
func (db *DB) Reclaim(ctx context.Context) error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	return errors.Join(db.reclaimRemoved(ctx), db.reclaimBlobs(ctx))
}

// reclaimRemoved is Reclaim without the blob files that are partly in use.
func (db *DB) reclaimRemoved(ctx context.Context) error {
	if err := db.Failure(); err != nil {
		return err
	}
	m := db.kv.Metrics()
	keyBytes := m.Total().TablesSize
	if keyBytes <= smallStoreMemTables*db.opts.MemTableBytes || db.volume.Full() {
		keyBytes = 0
	}
	return db.reclaimAbove(ctx, min(keyBytes, db.dueBytes(m)), 1)
}

// reclaimAbove compacts the removed key ranges if they hold at least keyBytesMin, and frees value
// log files if it did or if that frees at least valueBytesMin.
func (db *DB) reclaimAbove(ctx context.Context, keyBytesMin, valueBytesMin int64) (err error) {
	defer db.RecoverPanic("reclaiming space", &err)
	db.unpinValues()
	db.CloseRetired()
	g := &db.garbage
	spans := g.take(keyBytesMin)
	err = g.awaitRemovals(ctx) // their Pebble snapshots would keep the data from being compacted away
	for _, r := range reclaimRanges(spans) {
		if err == nil {
			err = db.reclaim(ctx, r)
		}
		if err != nil {
			for _, id := range r.ids {
				db.KeepGarbage(id, spans[id].bytes, spans[id].upTo, spans[id].live)
			}
		}
	}
	if err != nil && !errors.Is(err, diskfs.ErrNoSpaceForTable) { // the value log can still free space
		return errors.Join(err, db.Failure())
	}
	if len(spans) > 0 || !g.hasScanned() && db.values.Files.Total() > 0 || db.reclaimableValueBytes() >= valueBytesMin {
		freed, verr := db.reclaimValues(ctx)
		err = errors.Join(err, verr)
		if len(spans) == 0 {
			g.mu.Lock()
			g.bytes = max(0, g.bytes-freed)
			g.mu.Unlock()
		}
	}
	return errors.Join(err, db.Failure())
}

func (db *DB) reclaim(ctx context.Context, r reclaimRange) error {
	first, last := r.ids[0], r.ids[len(r.ids)-1]
	for _, kind := range db.owner.KindsToReclaim(r.ids) {
		var err error
		if isBatchKind(kind) { // hardly anything is left to copy
			err = db.compactions.Compact(ctx, db.kv, keys.Entry(kind, first, 0), keys.Entry(kind, last, r.upTo))
		} else {
			err = db.compactions.CompactInSlices(ctx, db.kv, keys.Partition(kind, first), keys.PartitionEnd(kind, last))
		}
		if err != nil {
			if errors.Is(err, pebble.ErrClosed) {
				return storetype.ErrClosed
			}
			return fmt.Errorf("reclaiming space of partitions %d to %d: %w", first, last, err)
		}
	}
	return nil
}

// dueBytes returns the garbage that justifies rewriting all keys: a sixteenth of the disk usage.
func (db *DB) dueBytes(m *pebble.Metrics) int64 {
	return max(ReclaimDueBytes, (int64(db.wal.DatabaseBytes(m))+db.values.Files.Total())/16)
}

// ReclaimDue is like Reclaim, but waits until there is dueBytes of garbage, or until the value log
// can free dueValueFiles files. It leaves the blob files that are partly in use to Sweep, because
// copying their values takes long in a large store.
func (db *DB) ReclaimDue(ctx context.Context) error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	db.owner.SweepSegments()
	m := db.kv.Metrics()
	if err := db.owner.CloseOldViews(db.opts.Clock.Now()); err != nil {
		return err
	}
	db.sizeReserve(m)
	due := db.dueBytes(m)
	return db.reclaimAbove(ctx, due, min(due, dueValueFiles*db.values.FileBytes()))
}

// reclaimBlobs removes blob files that are partly in use, if enough of all values are unused. It does nothing
// during another merge.
func (db *DB) reclaimBlobs(ctx context.Context) (err error) {
	defer db.RecoverPanic("reclaiming space", &err)
	if db.opts.ReadOnly || db.Failure() != nil || !db.garbage.tryMerging() {
		return nil
	}
	defer db.garbage.endMerging()
	ratio := func() float64 { return min(db.garbageRatio(), db.blobs.GarbageRatio()) }
	if err := purgeDB(db, func(string, int, int) {}).ReclaimBlobs(ctx, ratio, db.PromptBytes()); err != nil {
		return fmt.Errorf("reclaiming space of blob files: %w", cmp.Or(db.Failure(), err))
	}
	return nil
}

// reclaimRange covers partitions with consecutive IDs, from the start of the first to offset upTo
// of the last.
type reclaimRange struct {
	ids  []base.PartitionID
	upTo base.Offset
}

// reclaimRanges merges adjacent partitions. Many small partitions share one sstable, which would
// otherwise be rewritten for each of them.
func reclaimRanges(spans map[base.PartitionID]garbageSpan) []reclaimRange {
	var out []reclaimRange
	live := int64(0)
	for _, id := range slices.SortedFunc(maps.Keys(spans), cmp.Compare[base.PartitionID]) {
		s := spans[id]
		if n := len(out); n > 0 && out[n-1].ids[len(out[n-1].ids)-1]+1 == id && live <= reclaimGapBytes {
			out[n-1].ids = append(out[n-1].ids, id)
			out[n-1].upTo = s.upTo
		} else {
			out = append(out, reclaimRange{ids: []base.PartitionID{id}, upTo: s.upTo})
		}
		live = s.live
	}
	return out
}

// usualGarbageRatio is the share of values that must be unused before partly used files are rewritten.
// fullGarbageRatio replaces it while the disk is full.
const usualGarbageRatio, fullGarbageRatio = 0.5, 0.1

// SpaceNews returns a channel that is signaled when ReclaimPromptly may have work: a partition was
// dropped or emptied, or the disk became full. It supports one receiver.
func (db *DB) SpaceNews() <-chan struct{} { return db.volume.News() }

// partitionEmptied signals SpaceNews. After a large removal the last value log file may be mostly garbage,
// so it is rolled: ReclaimPromptly would otherwise move all that is appended until then into Pebble.
func (db *DB) partitionEmptied(bytes int64) {
	if bytes > db.values.FileBytes()/SmallestValueFile {
		db.values.Roll()
	}
	db.volume.Notify()
}

// PromptBytes returns the minimum garbage that justifies a ReclaimPromptly.
func (db *DB) PromptBytes() int64 { return db.volume.Scaled(ReclaimDueBytes, 32) }

// garbageRatio is the share of a file's values that must be unused before the file is rewritten.
func (db *DB) garbageRatio() float64 {
	if db.volume.Full() {
		return fullGarbageRatio
	}
	return usualGarbageRatio
}

// ReclaimPromptly is Reclaim for a caller that is waiting for the space. It also shrinks the
// write-ahead log and, on a full disk, searches for garbage that Reclaim skipped or does not track.
// It is cheap when there is nothing to do. Calls must not overlap.
func (db *DB) ReclaimPromptly(ctx context.Context) (err error) {
	full, _ := db.DiskFull()
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	defer db.RecoverPanic("reclaiming space", &err)
	if err := db.Failure(); err != nil {
		return err
	}
	g := &db.garbage
	search := full != nil && !g.searched
	g.searched = full != nil
	if search {
		g.requestScan()
	}
	due := search || g.total() >= db.PromptBytes()
	if due {
		err = errors.Join(db.owner.CloseOldViews(db.opts.Clock.Now()), db.reclaimRemoved(ctx))
	}
	if full != nil {
		err = errors.Join(err, db.Sweep(ctx))
	}
	logged := db.wal.Shrinkable()
	if logged >= db.PromptBytes() && (due && !search || full != nil && db.volume.Usage().Depleted) {
		err = errors.Join(err, db.shrinkWAL())
	}
	err = errors.Join(err, db.reclaimBlobs(ctx))
	db.sizeReserve(db.kv.Metrics())
	return err
}
