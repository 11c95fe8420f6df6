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
)

// reclaimGapBytes is up to what size the live part of a partition is taken along
// when what was removed before it and behind it is compacted in one go: its
// values stay where they are, only its keys are written again.
const reclaimGapBytes = 64 << 20

// garbage notes what was removed and may still take space on disk.
//
// The database frees a file of values once no table refers to it, and the tables
// are so small, for they hold keys only, that its own compactions may not come to
// them for as long as the Log is small or idle. Reclaim sees to it.
type garbage struct {
	// emptied is called when a partition has lost all its batches.
	emptied func()
	// searched and swept belong to ReclaimPromptly: it has searched the value log since the disk became
	// full, and has run compactDeletions since Open.
	searched, swept bool

	mu    sync.Mutex
	spans map[base.PartitionID]garbageSpan
	bytes int64 // sum over spans
	// looked says that the value log was looked through since Open, or since a Reclaim that
	// did not come to its end: more may have been removed than spans tells.
	looked bool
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
	// upTo is the offset below which something was removed.
	upTo base.Offset
	// live is about what the partition still stores.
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

func (g *garbage) hasLooked() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.looked
}

func (g *garbage) lookAgain() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.looked = false
}

// take returns what there is to reclaim, for the caller to do.
func (g *garbage) take() (spans map[base.PartitionID]garbageSpan, looked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	spans, looked = g.spans, g.looked
	g.spans, g.bytes, g.looked = nil, 0, true
	return spans, looked
}

// GarbageBytes is what trims, compactions and dropped partitions removed since
// the last Reclaim, or since the store was opened.
func (s *Store) GarbageBytes() int64 {
	s.garbage.mu.Lock()
	defer s.garbage.mu.Unlock()
	return s.garbage.bytes
}

// Reclaim gives back the space of what was removed, and returns when the files
// that hold nothing else are gone or about to go. It writes the keys around what
// was removed once more, not the values. A file of values in which more than
// half is still in use is left as it is; what is only partly used is written
// again by the database in the background, once it is a second old. The error is
// ErrClosed, ErrFailed, or ctx's; what was not reclaimed is for the next call.
func (s *Store) Reclaim(ctx context.Context) (err error) {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	defer s.caught("reclaiming space", &err)
	if err := s.usableDisk(); err != nil {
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
	if err == nil || errors.Is(err, errNoSpaceForTable) { // the value log may free the space that is missing
		err = errors.Join(err, s.reclaimValues(ctx))
	}
	if err != nil {
		s.garbage.lookAgain()
		return errors.Join(err, s.usableDisk())
	}
	return s.usableDisk()
}

func (s *Store) reclaim(ctx context.Context, r reclaimRange) error {
	for _, kind := range []byte{kindData, kindIndex} {
		from, to := entryKey(kind, r.ids[0], 0), entryKey(kind, r.ids[len(r.ids)-1], r.upTo)
		if err := s.db.Compact(ctx, from, to, false); err != nil {
			if errors.Is(err, pebble.ErrClosed) {
				return ErrClosed
			}
			if pebble.IsCorruptionError(err) {
				continue // the other ranges have nothing to do with it
			}
			return fmt.Errorf("reclaiming space of partitions %d to %d: %w", r.ids[0], r.ids[len(r.ids)-1], err)
		}
	}
	return nil
}

// reclaimDueBytes is the least for which ReclaimDue does something.
const reclaimDueBytes = 1 << 20

// ReclaimDue is Reclaim for when it is worth it: when a sixteenth of the disk's
// bytes were removed, so that keys are not written again and again. It also has
// files looked at that became old enough to be written anew, which the database
// of an idle store does not do by itself.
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
	values := s.values.files.total()
	s.volume.measured(int64(s.dbBytes(m)))
	due := max(reclaimDueBytes, (int64(s.dbBytes(m))+values)/16)
	if s.GarbageBytes() >= due || values > 0 && !s.garbage.hasLooked() {
		return s.Reclaim(ctx)
	}
	return s.rewriteBlobs(m, reclaimDueBytes)
}

// rewriteBlobs has Pebble rewrite blob files if enough of their values, and at least bytesMin, are unused.
func (s *Store) rewriteBlobs(m *pebble.Metrics, bytesMin int64) error {
	all, used := m.BlobFiles.ValueSize, m.BlobFiles.ReferencedValueSize
	if all > used && all-used >= uint64(bytesMin) && float64(all-used) > s.blobRewriteRatio()*float64(all) {
		return s.Flush() // after it, Pebble looks for compactions to do
	}
	return nil
}

// reclaimRange is partitions with consecutive ids, from the start of the first to
// an offset of the last.
type reclaimRange struct {
	ids  []base.PartitionID
	upTo base.Offset
}

// reclaimRanges joins neighbours: the keys of many small partitions are in one
// table, which would be written anew for each of them.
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
