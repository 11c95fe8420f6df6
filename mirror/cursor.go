package mirror

import (
	"cmp"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// cursor is the copier's position in one source partition.
type cursor struct {
	base.TopicPartition
	route *route
	index int // in copier.cursors

	// state is what the target has. ahead also includes the open transaction. stored is the checkpoint in the target's group.
	state         mirrorstate.State
	ahead, stored mirrorstate.Checkpoint

	running     bool // the cursor has resumed, and has not failed since
	generation  int  // increases when it stops or rewinds
	leader      int32
	origin      string // see originPrefix
	fetchFrom   int64
	fetchFailed bool // a chunk in the queue will stop it
	isolated    bool // its next batch is fetched alone, to learn whether a quota withholds it

	// The connections that the fetcher, the producer and both admin clients had opened when the checkpoint was last verified.
	sourceDials, targetDials, pruneDials int64
	sourceProof, targetProof             proof

	// The source had no record beyond markEnd at the time markAt.
	markEnd int64
	markAt  mirrorstate.Time

	originals   *originals // nil without DeleteAfter, and until the state is read
	backlog     backlog
	echoes      echoes
	stopChecked bool // state.Stopped was found to apply to this mirror's target

	// A record that fails is in [suspectFrom, suspectTo).
	suspectFrom, suspectTo int64

	fault   any // the key of the logged fault, or nil
	delay   time.Duration
	retryAt time.Time
	rest    rest
}

// rewind discards what was fetched or sent beyond the state.
func (c *cursor) rewind() {
	c.generation++
	c.backlog.unfinished, c.fetchFailed = 0, false
	c.ahead, c.fetchFrom = c.state.Checkpoint, c.state.Next
}

// recordError returns a RecordError for one of the cursor's records, unless err is nil.
func (c *cursor) recordError(rec *recordbatch.Record, err error) error {
	if err == nil {
		return nil
	}
	return &RecordError{c.Topic, c.Partition, rec.Offset, err}
}

// tombstoneMillis returns how long the source keeps the tombstones that are not copied. A limit that was raised while the
// mirror was behind may have come too late.
func (c *cursor) tombstoneMillis() int64 {
	return min(c.route.source.bound(deleteRetention), cmp.Or(c.state.Kept, unlimited))
}

// searchEnd returns the offset at which the next round must end to find a failing record by bisection, or 0 if there is none.
func (c *cursor) searchEnd() int64 {
	switch next := c.state.Next; {
	case next >= c.suspectTo:
		return 0
	case next < c.suspectFrom:
		return c.suspectFrom
	default:
		return next + max((c.suspectTo-next)/2, 1)
	}
}
