package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// A share group's state in a topic changes in three steps, so that the event loop never waits for a
// partition leader and a failure leaves no state that the coordinator does not know:
//
//  1. A cycle stores the intent and its state epoch in a shareTopic.
//  2. The request's goroutine calls the leaders.
//  3. A cycle stores the result, unless the shareTopic has another epoch by then.
//
// The next request that needs the topic repeats steps 2 and 3 of an interrupted creation or
// deletion.

// shareTopic is a topic in whose partitions a share group may have state. It is immutable.
type shareTopic struct {
	name string
	// epoch is the state epoch at which the state is reset or, if deleting is set, deleted. No leader
	// has a higher one, except after a quorum loss. State is created at epoch-1: a leader would otherwise
	// take a reset that a creation has overtaken for a retry.
	epoch    int64
	deleting bool
	// original is the partition count when the group began to consume the topic.
	original int32
	// ready are the partitions whose state is known to have been created, ascending.
	ready []int32
}

const (
	// shareLeaderTimeout limits how long a request other than a heartbeat waits for the leaders.
	shareLeaderTimeout = 20 * time.Second
	// shareConcurrency is the number of topics that one request handles concurrently.
	shareConcurrency = 16
)

// shareIntent is the result of step 1.
type shareIntent struct {
	group string
	topic Topic
	value *shareTopic
}

// eachTopic calls fn concurrently for the indexes in [0, n), and returns the results. Calls that
// have not begun by the deadline fail.
func eachTopic(n int, deadline time.Time, fn func(i int) error) []error {
	errs := make([]error, n)
	var calls errgroup.Group
	calls.SetLimit(shareConcurrency)
	for i := range n {
		if time.Now().After(deadline) {
			errs[i] = fmt.Errorf("%w: %w", ErrNotAvailable, context.DeadlineExceeded)
			continue
		}
		calls.Go(func() error {
			errs[i] = fn(i)
			return nil
		})
	}
	_ = calls.Wait() // errors are in errs
	return errs
}

// firstError returns the first error that is not about an unknown topic, which needs no state.
func firstError(errs []error) error {
	for _, err := range errs {
		if err != nil && !errors.Is(err, ErrUnknownTopicOrPartition) {
			return err
		}
	}
	return nil
}

// nextShareEpoch stores and returns a new state epoch. It is at least the time in Unix milliseconds, so that it
// exceeds the epochs that leaders remember even if a quorum loss has removed their records here. The epoch
// below it is left for creations.
func (t *tx) nextShareEpoch() int64 {
	t.emit(&shareEpochRecord{max(t.shareEpoch+2, t.nowMs())})
	return t.shareEpoch
}

// unreadyTopics returns those of the named topics that exist and have partitions without state.
func (t *tx) unreadyTopics(g *shareGroup, names []string) (unready []string) {
	for _, name := range names {
		topic, ok := t.shareableTopic(name)
		if v := g.topics[topic.ID]; ok && (v == nil || v.deleting || len(v.ready) < int(topic.Partitions)) {
			unready = append(unready, name)
		}
	}
	return unready
}

// createShareState creates a group's state in the partitions of the named topics that have none.
func (c *Coordinator) createShareState(ctx context.Context, deadline time.Time, group string, names []string) error {
	order := rand.Perm(len(names)) // or else the same topics with unavailable partitions would use up each call's time
	return firstError(eachTopic(len(names), deadline, func(i int) error {
		in, err := c.useShareTopic(ctx, deadline, group, names[order[i]], false)
		if err != nil {
			return err
		}
		var starts []ShareStart
		for p := range in.topic.Partitions {
			start := ShareStart{p, ShareStartConfigured}
			if p >= in.value.original {
				start.Offset = ShareStartEarliest
			}
			if _, ready := slices.BinarySearch(in.value.ready, p); !ready {
				starts = append(starts, start)
			}
		}
		errs := in.call(ctx, deadline, c.opts.Share.Partitions.Create, in.value.epoch-1, starts)
		return cmp.Or(c.storeReady(ctx, in, starts, errs), cmp.Or(errs...))
	}))
}

// useShareTopic is step 1 of a creation or reset. It first completes an interrupted deletion. A
// reset requires a group without members.
func (c *Coordinator) useShareTopic(ctx context.Context, deadline time.Time, group, name string, reset bool) (shareIntent, error) {
	for {
		in, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) (shareIntent, error) {
			find := t.findShare
			if reset {
				find = t.findEmptyShare
			}
			g, err := find(group)
			if err != nil {
				return shareIntent{}, err
			}
			topic, ok := t.shareableTopic(name)
			if !ok {
				return shareIntent{}, unknownShareTopic(group, name, "the topic does not exist")
			}
			if v := g.topics[topic.ID]; v == nil || reset && !v.deleting {
				next := *cmp.Or(v, &shareTopic{name: name, original: topic.Partitions})
				next.epoch = t.nextShareEpoch()
				t.emit(&shareTopicRecord{group, topic.ID, &next})
			}
			return shareIntent{group, topic, g.topics[topic.ID]}, nil
		})
		if err != nil || !in.value.deleting {
			return in, err
		}
		if err := c.completeShareDeletion(ctx, deadline, in); err != nil {
			return shareIntent{}, err
		}
	}
}

func unknownShareTopic(group, topic, detail string) error {
	return fmt.Errorf("group %q, topic %q: %w: %s", group, topic, ErrUnknownTopicOrPartition, detail)
}

// call is step 2. change is a method of SharePartitions.
func (in shareIntent) call(ctx context.Context, deadline time.Time, change func(context.Context, ShareChange) []error, epoch int64, starts []ShareStart) []error {
	if len(starts) == 0 {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	errs := change(ctx, ShareChange{Group: in.group, Topic: in.value.name, ID: in.topic.ID, Epoch: epoch, Partitions: starts})
	for i, err := range errs {
		errs[i] = leaderError(in.group, in.value.name, starts[i].Partition, err)
	}
	return errs
}

// leaderError wraps an error from SharePartitions, unless it is nil.
func leaderError(group, topic string, partition int32, err error) error {
	if err == nil {
		return nil
	}
	return &OffsetError{Group: group, Topic: topic, Partition: partition, Err: ErrNotAvailable, Detail: "partition leader: " + err.Error()}
}

// pending returns the group and its shareTopic, or nils if that is no longer the one of step 1.
func (in shareIntent) pending(t *tx) (*shareGroup, *shareTopic) {
	if g := t.shares[in.group]; g != nil {
		if v := g.topics[in.topic.ID]; v != nil && v.epoch == in.value.epoch {
			return g, v
		}
	}
	return nil, nil
}

// storeReady is step 3 of a creation or reset. errs are the results for starts.
func (c *Coordinator) storeReady(ctx context.Context, in shareIntent, starts []ShareStart, errs []error) error {
	var created []int32
	for i, err := range errs {
		if err == nil {
			created = append(created, starts[i].Partition)
		}
	}
	_, err := submit(ctx, c, c.PartitionFor(in.group), func(t *tx) (struct{}, error) {
		g, v := in.pending(t)
		if v == nil {
			return struct{}{}, nil // overtaken by a deletion or reset; a later creation finds any state left
		}
		next := *v
		next.ready = slices.Compact(slices.Sorted(slices.Values(slices.Concat(v.ready, created))))
		if len(next.ready) > len(v.ready) {
			t.emit(&shareTopicRecord{g.id, in.topic.ID, &next})
			t.reassignShare(g)
		}
		return struct{}{}, nil
	})
	return err
}

// deleteShareTopic deletes the state in one topic of a group without members. It returns the
// topic's id if the group had state there.
func (c *Coordinator) deleteShareTopic(ctx context.Context, deadline time.Time, group, name string) (TopicID, error) {
	in, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) (shareIntent, error) {
		g, err := t.findEmptyShare(group)
		if err != nil {
			return shareIntent{}, err
		}
		topic, ok := t.shareableTopic(name)
		if !ok || g.topics[topic.ID] == nil {
			return shareIntent{}, unknownShareTopic(group, name, "the group has no offsets for the topic")
		}
		// A deletion that has timed out may be fenced by an epoch whose record was lost.
		if v := g.topics[topic.ID]; !v.deleting || t.nowMs()-v.epoch > shareLeaderTimeout.Milliseconds() {
			t.emit(&shareTopicRecord{group, topic.ID, &shareTopic{name: name, epoch: t.nextShareEpoch(), deleting: true}})
		}
		return shareIntent{group, topic, g.topics[topic.ID]}, nil
	})
	if err != nil {
		return TopicID{}, err
	}
	return in.topic.ID, c.completeShareDeletion(ctx, deadline, in)
}

// completeShareDeletion is steps 2 and 3 of a deletion. It covers every partition, because a
// creation may still be in flight for those that are not ready.
func (c *Coordinator) completeShareDeletion(ctx context.Context, deadline time.Time, in shareIntent) error {
	starts := make([]ShareStart, in.topic.Partitions)
	for p := range in.topic.Partitions {
		starts[p].Partition = p
	}
	if err := cmp.Or(in.call(ctx, deadline, c.opts.Share.Partitions.Delete, in.value.epoch, starts)...); err != nil {
		return err
	}
	_, err := submit(ctx, c, c.PartitionFor(in.group), func(t *tx) (struct{}, error) {
		if _, v := in.pending(t); v != nil {
			t.emit(&shareTopicRecord{in.group, in.topic.ID, nil})
		}
		return struct{}{}, nil
	})
	return err
}

// dropDeletedTopics removes the group's deleted topics, whose state was deleted with their
// partitions. It reports whether work remains that did not fit in this cycle.
func (t *tx) dropDeletedTopics(g *shareGroup) (more bool) {
	before := len(g.topics)
	for _, id := range sortedTopicIDs(g.topics) {
		if topic, ok := t.opts.Topics.Topic(g.topics[id].name); ok && topic.ID == id {
			continue
		}
		more = t.Full()
		if more {
			break
		}
		t.emit(&shareTopicRecord{g.id, id, nil})
	}
	if len(g.topics) < before {
		t.reassignShare(g)
	}
	return more
}
