package erasure

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// readerPatience is how long a requested run waits for readers that are behind. It exceeds the default interval of
	// a group's commits.
	readerPatience = 10 * time.Second
	// readerPause is the time between two checks of their positions.
	readerPause = time.Second
)

// Positions calls found with the offset from which each known group or consumer reads each of its partitions.
type Positions func(ctx context.Context, found func(base.TopicPartition, base.Offset)) error

// awaitReaders decides how much of each tail a requested run compacts. A scheduled run compacts none of it.
//
// An overwritten value must be erased, but a reader that is within the tail must see it first. A reader that keeps up
// allows both after a moment. For any other, the run leaves the value and says so.
func (r *run) awaitReaders(ctx context.Context) error {
	if r.scheduled() {
		return nil
	}
	for began := time.Now(); ; {
		behind, err := r.findUnread(ctx)
		if behind == 0 && err == nil || time.Since(began) >= readerPatience {
			return err
		}
		r.report("waiting for consumers", 0, behind)
		if err := base.Sleep(ctx, base.SystemClock{}, readerPause); err != nil {
			return err
		}
	}
}

// findUnread advances the unread offset of each partition, and counts those in which it is below the end.
func (r *run) findUnread(ctx context.Context) (behind int, first error) {
	slowest, unknown := r.slowestReaders(ctx)
	first = unknown
	for i := range r.local {
		p := &r.local[i]
		if !p.Topic.Config().CleanupPolicy.Compacts() {
			continue
		}
		position, err := r.slowestReader(p, slowest)
		if unknown != nil {
			position = 0 // deleted keys are erased all the same
		}
		if err == nil {
			err = p.advanceUnread(ctx, position)
		}
		if err != nil && r.matters(p.Partition) {
			first = cmp.Or(first, fmt.Errorf("%v: %w", p, err))
		} else if err == nil && p.unread < p.end {
			behind++
		}
	}
	return behind, first
}

// slowestReaders returns the position of the slowest group or consumer in each partition that has any.
func (r *run) slowestReaders(ctx context.Context) (map[base.TopicPartition]base.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	slowest := make(map[base.TopicPartition]base.Offset)
	err := r.o.Positions(ctx, func(tp base.TopicPartition, at base.Offset) {
		earlier, ok := slowest[tp]
		if !ok || at < earlier {
			slowest[tp] = at
		}
	})
	if err != nil {
		return nil, fmt.Errorf("reading the offsets of consumer groups: %w", err)
	}
	return slowest, nil
}

// slowestReader returns the lowest position among the result of slowestReaders and the partition's queues, or its end.
func (r *run) slowestReader(p *localPartition, slowest map[base.TopicPartition]base.Offset) (base.Offset, error) {
	queues, err := r.o.Store.ShareGroups(p.At.ID())
	if err != nil {
		return 0, err
	}
	position, ok := slowest[p.Name()]
	if !ok {
		position = p.end
	}
	for _, q := range queues {
		position = min(position, q.Floor)
	}
	return position, nil
}

// advanceUnread sets p.unread for the position of the slowest reader.
func (p *localPartition) advanceUnread(ctx context.Context, position base.Offset) error {
	if p.examined && position <= p.position {
		return nil // do not read the records again
	}
	unread, err := p.replica.FirstUnread(ctx, position, p.end)
	if err == nil {
		p.examined, p.position, p.unread = true, position, unread
	}
	return err
}
