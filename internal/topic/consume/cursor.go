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
}

// Unassigned is the position of a partition that is no longer assigned. No decoded record matches it.
const Unassigned = -1

// Position returns the offset of the next record to deliver, or Unassigned.
func (p *Cursor) Position() base.Offset { return base.Offset(p.position.Load()) }

// TakeRewind reports whether, since its last call, the reset policy has moved a position that was beyond the end
// of the partition. end is the end offset at that time.
func (p *Cursor) TakeRewind() (end base.Offset, ok bool) {
	at := p.behind.Load()
	if at == nil {
		return 0, false
	}
	p.behind.Store(nil)
	return *at, true
}
