package groupadmin

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// WaitProcessed waits until a group has committed past the records of some topics that were acknowledged before the call.
func (a *Admin) WaitProcessed(ctx context.Context, admin *catalog.Admin, env consume.Env, group string, topics []string) (err error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	ctx, done := a.Calls.UntilStopping(ctx)
	defer func() { err = done(err) }()
	if len(topics) == 0 {
		return &engine.ConfigError{Property: "topics", Value: "none", Rule: "must name at least one topic"}
	}
	// An unknown group may be about to start.
	if _, d, err := a.find(ctx, group); d.Protocol == coordinator.ProtocolShare {
		return queueHasNoOffsets(group)
	} else if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
		return err
	}
	w := commitWait{env: env, group: group}
	var parts []*catalog.Partition
	var ends []base.Offset
	for _, name := range topics {
		t, err := admin.Lookup(ctx, name)
		if err != nil {
			return err
		}
		own, err := admin.Ends(ctx, t)
		if err != nil {
			return err
		}
		for _, p := range t.Partitions()[:len(own)] {
			parts, w.all = append(parts, p), append(w.all, p.Name())
		}
		ends = append(ends, own...)
	}
	w.coordinator, err = a.Groups.Service(ctx, true)
	if err != nil {
		return err
	}
	commits, stop := w.coordinator.Watch(group, coordinator.OffsetsWatcher)
	defer stop()
	w.commits, err = commits, w.fetch(ctx)
	for i := 0; i < len(parts) && err == nil; i++ {
		err = w.pass(ctx, parts[i], ends[i])
	}
	return err
}

// commitWait is the state of a call of WaitProcessed.
type commitWait struct {
	env         consume.Env
	group       string
	all         []base.TopicPartition
	coordinator engine.Groups
	commits     <-chan struct{}
	committed   map[base.TopicPartition]coordhost.OffsetAndMetadata
}

func (w *commitWait) fetch(ctx context.Context) (err error) {
	w.committed, _, err = coordhost.FetchCommitted(ctx, w.coordinator, coordinator.FetchRequest{Group: w.group}, w.all)
	return coordhost.MapError(err)
}

// pass waits until no record of p lies between the committed offset and end. The offset itself may never reach end, because
// a consumer need not commit past transaction markers and aborted records.
func (w *commitWait) pass(ctx context.Context, p *catalog.Partition, end base.Offset) error {
	for w.committed[p.Name()].Offset < end {
		next, err := w.nextRecord(ctx, p, end)
		if err != nil || next == end {
			return err
		}
		for err == nil && w.committed[p.Name()].Offset <= next {
			select {
			case <-w.commits:
			case <-p.Topic.Changed():
			case <-ctx.Done():
			}
			err = errors.Join(p.Topic.Err(), w.fetch(ctx), ctx.Err())
		}
		if err != nil && ctx.Err() != nil { // it may have ended during the fetch
			return fmt.Errorf("leat: group %q has not processed topic %q partition %d offset %d: %w", w.group, p.Topic.Name, p.Number, next, ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// nextRecord returns the offset of the first record that the group has not committed, or end.
func (w *commitWait) nextRecord(ctx context.Context, p *catalog.Partition, end base.Offset) (base.Offset, error) {
	low, _, err := p.LeaderBounds(ctx)
	if err != nil {
		return 0, err
	}
	if at, ok := w.committed[p.Name()]; ok && at.Offset < low {
		return low - 1, nil // the group may have processed the deleted records, and be about to commit
	}
	for r, err := range consume.Between(ctx, w.env, p, max(low, w.committed[p.Name()].Offset), end) {
		if err != nil {
			return 0, err
		}
		return r.Offset, nil
	}
	return end, nil
}
