package share

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// partitionLog implements queue.Log.
type partitionLog struct {
	*logReader
	p *partition
}

// Compaction implements queue.Log.
func (l partitionLog) Compaction() (compactedTo, intactFrom base.Offset, compacts bool) {
	intactFrom = l.records.TombstonesFrom()
	return max(l.records.CompactedTo(), intactFrom), intactFrom, l.p.m.opts.Compacts(l.p.Topic)
}

// missedTombstone returns the error for queue.Queue.MissedTombstone.
func (p *partition) missedTombstone() error {
	return fmt.Errorf("%w: topic %q partition %d: compaction may have removed a tombstone after offset %d before queue %q read it; "+
		"rebuild what its jobs maintain, and detach the topic from the queue so that it starts again",
		engine.ErrOffsetOutOfRange, p.Topic, p.Partition, p.q.Cursor(), p.Group)
}
