package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
)

// reclaimGapBytes is the largest live part of a partition that Reclaim includes in order to compact
// the garbage before and after it in one pass. Only the live keys are rewritten, not their values.
const reclaimGapBytes = 64 << 20

// garbage tracks removed data that may still occupy disk space.
//
// Pebble frees a blob file once no sstable references it. The sstables hold only keys and are so
// small that Pebble may never compact them while the Log is small or idle, so Reclaim compacts them
// explicitly.
type garbage struct {
	// emptied is called when a partition has lost all its batches.
	emptied func()
	// searched and swept are owned by ReclaimPromptly. They record that it has scanned the value
	// log since the disk became full, and has run compactDeletions since Open.
	searched, swept bool

	mu    sync.Mutex
	spans map[base.PartitionID]garbageSpan
	bytes int64 // sum over spans
	// scanned is false until the value log has been scanned after Open or after an incomplete
	// Reclaim. Until then there may be more garbage than spans records.
	scanned bool
	// pins are the shards whose Raft logs keep files of the value log from being rewritten.
	pins map[base.ShardID]logPin
}

// logPin is garbage that stays until a Raft log is compacted beyond an index.
type logPin struct {
	bytes int64
	index base.RaftIndex
}

type garbageSpan struct {
	bytes int64
	// upTo is the offset below which data was removed.
	upTo base.Offset
	// live is the partition's approximate remaining size.
	live int64
}

func (g *garbage) add(id base.PartitionID, bytes int64, upTo base.Offset, live int64) {
	g.keep(id, bytes, upTo, live)
	if live == 0 {
		g.emptied()
	}
}

// keep is add for garbage that a Reclaim has left.
func (g *garbage) keep(id base.PartitionID, bytes int64, upTo base.Offset, live int64) {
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

// take returns and clears the recorded garbage, which the caller must reclaim.
func (g *garbage) take() (spans map[base.PartitionID]garbageSpan, looked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	spans, looked = g.spans, g.scanned
	g.spans, g.bytes, g.scanned = nil, 0, true
	return spans, looked
}

// GarbageBytes returns the bytes removed by trims, compactions and partition drops since the last
// Reclaim or since Open.
func (s *Store) GarbageBytes() int64 {
	s.garbage.mu.Lock()
	defer s.garbage.mu.Unlock()
	return s.garbage.bytes
}

// Reclaim frees the disk space of removed data, and returns when files that hold only garbage are
// deleted or about to be. It rewrites the keys adjacent to removed data, but not their values. A
// value file that is more than half live is left unchanged. Pebble rewrites partially used blob
// files in the background once they are a second old.
//
// The error is ErrClosed, ErrFailed, or ctx's error. The next call retries whatever was not
// reclaimed.
func (s *Store) Reclaim(ctx context.Context) (err error) {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	defer s.recoverPanic("reclaiming space", &err)
	if err := s.diskErr(); err != nil {
		return err
	}
	spans, looked := s.garbage.take()
	if len(spans) == 0 && looked {
		return nil
	}
	for _, r := range reclaimRanges(spans) {
		if err == nil {
			err = s.reclaim(ctx, r)
		}
		if err != nil {
			for _, id := range r.ids {
				g := spans[id]
				s.garbage.keep(id, g.bytes, g.upTo, g.live)
			}
		}
	}
	if err == nil || errors.Is(err, diskfs.ErrNoSpaceForTable) { // the value log may free the space that is missing
		err = errors.Join(err, s.reclaimValues(ctx))
	}
	if err != nil {
		s.garbage.requestScan()
		return errors.Join(err, s.diskErr())
	}
	return s.diskErr()
}

func (s *Store) reclaim(ctx context.Context, r reclaimRange) error {
	for _, kind := range []byte{keys.KindData, keys.KindIndex} {
		from, to := keys.Entry(kind, r.ids[0], 0), keys.Entry(kind, r.ids[len(r.ids)-1], r.upTo)
		if err := s.db.Compact(ctx, from, to, false); err != nil {
			if errors.Is(err, pebble.ErrClosed) {
				return ErrClosed
			}
			if pebble.IsCorruptionError(err) {
				continue // other ranges are unaffected
			}
			return fmt.Errorf("reclaiming space of partitions %d to %d: %w", r.ids[0], r.ids[len(r.ids)-1], err)
		}
	}
	return nil
}

// reclaimDueBytes is the minimum garbage for which ReclaimDue acts.
const reclaimDueBytes = 1 << 20

// ReclaimDue calls Reclaim once garbage reaches a sixteenth of the store's disk usage, which avoids
// rewriting keys repeatedly. It also triggers a check for blob files that have become old enough to
// rewrite, which Pebble does not do in an idle store.
func (s *Store) ReclaimDue(ctx context.Context) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	m := s.db.Metrics()
	err := s.rowViews.closeOld(s.opts.Clock.Now(), false)
	s.endRead()
	if err != nil {
		return err
	}
	values := s.values.Files.Total()
	s.volume.measured(int64(s.dbBytes(m)))
	due := max(reclaimDueBytes, (int64(s.dbBytes(m))+values)/16)
	if s.GarbageBytes() >= due || values > 0 && !s.garbage.hasScanned() {
		return s.Reclaim(ctx)
	}
	return s.rewriteBlobs(m, reclaimDueBytes)
}

// rewriteBlobs has Pebble rewrite blob files if enough of their values, and at least bytesMin, are unused.
func (s *Store) rewriteBlobs(m *pebble.Metrics, bytesMin int64) error {
	all, used := m.BlobFiles.ValueSize, m.BlobFiles.ReferencedValueSize
	if all > used && all-used >= uint64(bytesMin) && float64(all-used) > s.blobRewriteRatio()*float64(all) {
		return s.Flush() // a flush makes Pebble check for compactions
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
