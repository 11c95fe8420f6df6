package consume

import (
	"math"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// A Cursor is a consumer's position in a partition, from its assignment to its removal. Its methods are safe for
// concurrent use.
type Cursor struct {
	part *catalog.Partition
	r    engine.Reader // closed when the partition is unassigned
	tp   base.TopicPartition
	// position is the offset of the next record to deliver, or Unassigned. Delivering a record
	// requires a compare-and-swap from the position at decode time to the next one. If that fails,
	// the record is dropped: another call delivered it, or Seek moved the position.
	position atomic.Int64
	behind   atomic.Pointer[base.Offset] // see TakeRewind
	paused   bool                        // guarded by Consumer.mu
	failure  *statelog.Pace              // current error and its backoff, or nil; guarded by Consumer.mu
	empty    atomic.Pointer[offsetRange] // the last range that was passed without a record; see Past

	// AtLogStart makes the position follow the log start offset until the first read. Set it before that read.
	AtLogStart atomic.Bool
	// NeedsTombstonesFrom makes a read fail if it would miss a tombstone at or above that offset. It starts as Unchecked.
	NeedsTombstonesFrom atomic.Int64
}

// offsetRange is the offsets in [from, to).
type offsetRange struct{ from, to base.Offset }

// Unchecked is above all tombstones.
const Unchecked = math.MaxInt64

// Unassigned is the position of a partition that is no longer assigned. No decoded record matches it.
const Unassigned = -1

// Position returns the offset of the next record to deliver, or Unassigned.
func (p *Cursor) Position() base.Offset { return base.Offset(p.position.Load()) }

// TakeRewind reports whether, since its last call, a read has found the position beyond the end
// of the partition. end is the end offset at that time.
func (p *Cursor) TakeRewind() (end base.Offset, ok bool) {
	at := p.behind.Load()
	if at == nil {
		return 0, false
	}
	p.behind.Store(nil)
	return *at, true
}

// Past returns next, or a later offset if the cursor has found no record in between, such as at a transaction marker.
func (p *Cursor) Past(next base.Offset) base.Offset {
	if e := p.empty.Load(); e != nil && e.from <= next {
		return max(next, e.to)
	}
	return next
}

// seek moves the position for the program, which may want the records that a reset has skipped. The caller holds Consumer.mu.
func (p *Cursor) seek(to base.Offset) {
	p.empty.Store(nil)
	p.position.Store(int64(to))
}

// noteEmpty records that [from, to) has no record to deliver. The caller holds Consumer.mu.
func (p *Cursor) noteEmpty(from, to base.Offset) {
	if from >= to {
		return
	}
	if last := p.empty.Load(); last != nil && last.to == from {
		from = last.from
	}
	p.empty.Store(&offsetRange{from, to})
}

// WaiveTombstones makes reads ignore the removal of the tombstones that the partition has now.
func (p *Cursor) WaiveTombstones() {
	p.NeedsTombstonesFrom.Store(max(p.NeedsTombstonesFrom.Load(), int64(p.r.HighWatermark())))
}

// missesTombstone reports whether a read from an offset may have skipped a tombstone that the cursor needs. A replica
// of an earlier version cannot tell, and is not checked.
func (p *Cursor) missesTombstone(f *storetype.Fetch, at base.Offset) bool {
	intactFrom := p.r.TombstonesFrom()
	needed := max(at, base.Offset(p.NeedsTombstonesFrom.Load()))
	return needed < intactFrom && intactFrom != Unchecked && engine.HasGap(f, at)
}
