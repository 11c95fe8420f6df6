package consume

import (
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// A reader that resumes has read values whose tombstones lie ahead, and needs them all. A reader that starts fresh needs
// none of those that compaction has already seen, because they have no older value left that it could read.

// StartFresh makes the next read accept the tombstones that are missing by then.
func (p *Cursor) StartFresh() { p.fresh.Store(true) }

// startAt prepares a cursor that the program has moved. A reader at the log start offset starts fresh. So does one that has
// been told of a missing tombstone, since the move is the program's answer.
func (p *Cursor) startAt(at base.Offset, fresh bool) {
	told := p.missedTombstone.Swap(false)
	p.fresh.Store(fresh || told || at <= p.r.LogStart())
}

// checkTombstones returns an error if a read from an offset may have skipped a tombstone that the cursor needs.
func (c *Consumer) checkTombstones(p *Cursor, f *storetype.Fetch, at base.Offset) error {
	if !c.opts.NeedsTombstones || c.opts.Reset != ResetNone {
		return nil
	}
	if len(f.Batches) == 0 && !engine.HasGap(f, at) {
		return nil // the reader has no data yet
	}
	fresh := p.fresh.Swap(false)
	if !p.part.Topic.Config().CleanupPolicy.Compacts() {
		return nil
	}
	intactFrom := p.r.TombstonesFrom()
	if intactFrom == math.MaxInt64 { // another node is not asked about every read
		intactFrom = 0
	}
	if fresh {
		p.NeedsTombstonesFrom.Store(int64(max(p.r.CompactedTo(), intactFrom)))
	}
	needed := max(at, base.Offset(p.NeedsTombstonesFrom.Load()))
	if needed >= intactFrom || !engine.HasGap(f, at) {
		return nil
	}
	p.missedTombstone.Store(true)
	// A consumer that starts at an offset may continue the first pass of another, and would fail again after a rebuild.
	reader := "the consumer"
	remedy := "rebuild its state from the earliest offset with a single Consumer, " +
		"or use WithResetPolicy(ResetEarliest) if the program reads in pages or needs no deletions"
	if c.opts.Group != "" {
		reader = fmt.Sprintf("group %q", c.opts.Group)
		remedy = "rebuild its state from the earliest offset, or skip the deletion with WithResetPolicy(ResetEarliest)"
	}
	return fmt.Errorf("%w: topic %q partition %d: compaction may have removed a tombstone after offset %d before %s read it; %s",
		engine.ErrOffsetOutOfRange, p.tp.Topic, p.tp.Partition, at, reader, remedy)
}
