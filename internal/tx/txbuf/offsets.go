package txbuf

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// errLastPending is returned for a partition to which an earlier transaction appends, before that has
// offsets. The transaction's function must be run again.
var errLastPending = errors.New("last offset is unknown until the previous transaction commits: retry the read")

// LastRecord returns the offset of the last committed record of a partition, or -1, and makes the
// commit depend on how it compares with expected. The records of u from index first on belong to the
// caller's transaction and do not count. It may auto-create the topic.
func (u *Buffer) LastRecord(ctx context.Context, topic string, number int32, expected base.Offset, first int) (base.Offset, error) {
	t, err := u.target(ctx, topic)
	if err != nil {
		return 0, err
	}
	if number < 0 || int(number) >= len(t.State.Parts) {
		return 0, engine.NoPartition(topic, len(t.State.Parts), number)
	}
	p := t.State.Parts[number]
	if u.appendsBefore(first, p) {
		return 0, errLastPending
	}
	if last, known := u.reads.last[p]; known {
		return last.Offset, nil
	}
	v, err := u.readView(p)
	if err != nil {
		return 0, err
	}
	last, err := v.LastRecord(p, expected)
	if err != nil {
		return 0, err
	}
	// The offset never decreases, so a partition that is past expected stays so. Depending on it
	// would rerun the function for as long as others append.
	if last.Offset <= expected {
		if u.reads.last == nil {
			u.reads.last = make(map[engine.Partition]storetype.LastRecord)
		}
		u.reads.last[p] = last
	}
	return last.Offset, nil
}

// appendsBefore reports whether u.Behind, or a record of u below index n, appends to a partition.
func (u *Buffer) appendsBefore(n int, p engine.Partition) bool {
	if u.Behind != nil && u.Behind.parts[p] != nil {
		return true
	}
	own := u.parts[p]
	if own == nil {
		return false
	}
	for i := n; i < len(u.records); i++ {
		if r := &u.records[i]; r.part == own {
			return r.nth > 0
		}
	}
	return true
}

// Position is where a record was stored.
type Position struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	Timestamp time.Time
}

// Positions yields the positions of the records. u must have been stored.
func (u *Buffer) Positions() iter.Seq[Position] {
	return func(yield func(Position) bool) {
		for i := range u.records {
			r := &u.records[i]
			if r.expires { // the caller did not add it
				continue
			}
			batch, ms := u.stored.by[r.part.to], r.ms
			if batch.state.AppendTime {
				ms = batch.appendTime
			}
			if !yield(Position{r.Topic, r.part.number, batch.at + base.Offset(r.nth), time.UnixMilli(ms)}) {
				return
			}
		}
	}
}
