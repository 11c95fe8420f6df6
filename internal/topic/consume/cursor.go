package consume

import (
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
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
	// NeedsTombstonesFrom is the first offset at which Options.NeedsTombstones applies.
	NeedsTombstonesFrom atomic.Int64
	fresh               atomic.Bool // see StartFresh
	missedTombstone     atomic.Bool // a read has failed for that reason, and the cursor has not been moved since
}

// offsetRange is the offsets in [from, to).
type offsetRange struct{ from, to base.Offset }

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
