package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// RegisterShareGroup creates a share group if needed, and its state in every partition of the named
// topics. It is for in-process workers, which consume all partitions and send no heartbeats. They
// are not members; see SharePartitions.HasWorker.
//
// The call is idempotent, and skips topics that do not exist. Repeat it when a partition has no
// state: after a topic was created or gained partitions, or after the state was deleted.
//
// It fails with ErrShareUnsupported; a *GroupError wrapping ErrGroupNotFound (the id belongs to a
// group of another type) or ErrGroupMaxSize; or a *RequestError. After ErrNotAvailable some of the
// partitions may have state; retry.
func (c *Coordinator) RegisterShareGroup(ctx context.Context, group string, topics []string) error {
	topics, err := checkSubscription("topics", topics)
	if err := cmp.Or(checkGroupID(group), err); err != nil {
		return err
	}
	if err := c.enableShare(ctx, group); err != nil {
		return err
	}
	unready, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) ([]string, error) {
		if err := t.createShare(group); err != nil {
			return nil, err
		}
		g, err := t.findShare(group)
		if err != nil {
			return nil, err
		}
		return t.unreadyTopics(g, topics), nil
	})
	if err != nil {
		return err
	}
	return c.createShareState(ctx, time.Now().Add(shareLeaderTimeout), group, unready)
}

// AttachShareTopics is RegisterShareGroup, but fails with ErrGroupNotFound instead of creating the group.
// topics must not be empty.
func (c *Coordinator) AttachShareTopics(ctx context.Context, group string, topics []string) error {
	topics, err := checkSubscription("topics", topics)
	if err := cmp.Or(c.checkShareSupported(), checkGroupID(group), err); err != nil {
		return err
	}
	return c.createShareState(ctx, time.Now().Add(shareLeaderTimeout), group, topics)
}

// ShareTopics returns the sorted names of the topics in which a share group may have state. It returns
// none for any other group.
func (c *Coordinator) ShareTopics(ctx context.Context, group string) ([]string, error) {
	return submitRead(ctx, c, c.PartitionFor(group), func(t *tx) (names []string, _ error) {
		for id, v := range cmp.Or(t.shares[group], &shareGroup{}).topics {
			if topic, ok := t.shareableTopic(v.name); ok && topic.ID == id { // not a later topic of that name
				names = append(names, v.name)
			}
		}
		slices.Sort(names)
		return names, nil
	})
}

// ShareTopicProgress is a share group's progress in partitions of one topic. ID is zero if the
// topic does not exist.
type ShareTopicProgress struct {
	TopicPartitions
	// Progress is parallel to Partitions.
	Progress []ShareProgress
}

// DescribeShareOffsets returns a share group's start offsets and lag (Kafka's
// DescribeShareGroupOffsets), in request order. Topics are identified by name. Nil selects every
// partition of the topics in which the group has state, ordered by topic. As with FetchOffsets, an
// unknown group, topic or partition has NoShareProgress and no error. An unavailable leader is
// reported in ShareProgress.Err. DescribeShareOffsets fails with ErrShareUnsupported.
func (c *Coordinator) DescribeShareOffsets(ctx context.Context, group string, topics []TopicPartitions) ([]ShareTopicProgress, error) {
	if err := cmp.Or(c.checkShareSupported(), checkClassicGroupID(group)); err != nil {
		return nil, err
	}
	type query struct {
		TopicPartitions
		count int32 // partitions below count may have state
	}
	queries, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) (queries []query, _ error) {
		g := cmp.Or(t.shares[group], &shareGroup{})
		list := topics
		if list == nil {
			for id, v := range g.topics {
				if topic, ok := t.shareableTopic(v.name); ok && topic.ID == id {
					tp := TopicPartitions{Topic: v.name}
					for p := range topic.Partitions {
						tp.Partitions = append(tp.Partitions, p)
					}
					list = append(list, tp)
				}
			}
			slices.SortFunc(list, func(a, b TopicPartitions) int { return strings.Compare(a.Topic, b.Topic) })
		}
		for _, tp := range list {
			topic, _ := t.shareableTopic(tp.Topic)
			q := query{TopicPartitions: TopicPartitions{tp.Topic, topic.ID, slices.Clone(tp.Partitions)}}
			if g.topics[topic.ID] != nil {
				q.count = topic.Partitions
			}
			queries = append(queries, q)
		}
		return queries, nil
	})
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(shareLeaderTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	out := make([]ShareTopicProgress, len(queries))
	errs := eachTopic(len(queries), deadline, func(i int) error {
		out[i] = c.describeShareTopic(ctx, group, queries[i].TopicPartitions, queries[i].count)
		return nil
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	return out, nil
}

// describeShareTopic asks the leaders about those of the partitions that are below count.
func (c *Coordinator) describeShareTopic(ctx context.Context, group string, tp TopicPartitions, count int32) ShareTopicProgress {
	asked := tp
	asked.Partitions = slices.DeleteFunc(slices.Clone(tp.Partitions), func(p int32) bool { return p < 0 || p >= count })
	slices.Sort(asked.Partitions)
	asked.Partitions = slices.Compact(asked.Partitions)
	var results []ShareProgress
	if len(asked.Partitions) > 0 {
		results = c.opts.Share.Partitions.Describe(ctx, group, asked)
	}
	out := ShareTopicProgress{TopicPartitions: tp}
	for _, p := range tp.Partitions {
		progress := NoShareProgress()
		if i, ok := slices.BinarySearch(asked.Partitions, p); ok {
			progress.Err = leaderError(group, tp.Topic, p, results[i].Err)
			if progress.Err == nil {
				progress = results[i]
			}
		}
		out.Progress = append(out.Progress, progress)
	}
	return out
}

// ShareOffset is the new start offset of one partition.
type ShareOffset struct {
	Topic     string
	Partition int32
	Offset    base.Offset
}

// AlterShareOffsets restarts a share group's delivery at the given offsets (Kafka's
// AlterShareGroupOffsets), and returns one result per offset in request order. It creates the group
// if needed. Topics change independently, and an unavailable leader is reported in
// PartitionResult.Err; that partition may still change later.
//
// It fails with ErrShareUnsupported; a *GroupError wrapping ErrNonEmptyGroup, ErrGroupNotFound (the
// id belongs to a group of another type), ErrGroupMaxSize or ErrInvalidGroupID; a *LateError; or a
// *RequestError if a partition occurs twice.
func (c *Coordinator) AlterShareOffsets(ctx context.Context, group string, offsets []ShareOffset, from Origin) ([]PartitionResult, error) {
	if err := cmp.Or(c.checkShareSupported(), checkClassicGroupID(group)); err != nil {
		return nil, err
	}
	seen := make(map[base.TopicPartition]bool, len(offsets))
	for _, o := range offsets {
		seen[base.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = true
	}
	if len(seen) < len(offsets) {
		return nil, &RequestError{"offsets", "for distinct partitions"}
	}
	if err := c.enableShare(ctx, group); err != nil {
		return nil, err
	}
	results, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) ([]PartitionResult, error) {
		if err := t.checkOrigin(group, from, t.shares[group] != nil); err != nil {
			return nil, err
		}
		if err := t.createShare(group); err != nil {
			return nil, err
		}
		if _, err := t.findEmptyShare(group); err != nil {
			return nil, err
		}
		results := make([]PartitionResult, len(offsets))
		for i, o := range offsets {
			topic, _ := t.shareableTopic(o.Topic)
			results[i] = PartitionResult{Topic: o.Topic, ID: topic.ID, Partition: o.Partition}
			if o.Partition < 0 || o.Partition >= topic.Partitions {
				results[i].Err = &OffsetError{Group: group, Topic: o.Topic, Partition: o.Partition, Err: ErrUnknownTopicOrPartition,
					Detail: fmt.Sprintf("the topic has %d partitions", topic.Partitions)}
			} else {
				results[i].Err = (&OffsetCommit{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset}).CheckOffset(group)
			}
		}
		return results, nil
	})
	if err == nil {
		err = c.checkNoWorker(ctx, group)
	}
	if err != nil {
		return nil, err
	}
	c.resetShareState(ctx, group, offsets, results)
	return results, nil
}

// resetShareState resets the partitions whose result has no error yet, and updates the results.
func (c *Coordinator) resetShareState(ctx context.Context, group string, offsets []ShareOffset, results []PartitionResult) {
	starts, pending := make(map[string][]ShareStart), make(map[string][]*PartitionResult)
	for i, o := range offsets {
		if results[i].Err == nil {
			starts[o.Topic] = append(starts[o.Topic], ShareStart{o.Partition, o.Offset})
			pending[o.Topic] = append(pending[o.Topic], &results[i])
		}
	}
	names, deadline := sortedKeys(starts), time.Now().Add(shareLeaderTimeout)
	failed := eachTopic(len(names), deadline, func(i int) error {
		name := names[i]
		in, err := c.useShareTopic(ctx, deadline, group, name, true)
		if err != nil {
			return err
		}
		if in.topic.ID != pending[name][0].ID {
			return unknownShareTopic(group, name, "the topic was deleted")
		}
		errs := in.call(ctx, deadline, c.opts.Share.Partitions.Reset, in.value.epoch, starts[name])
		for j, err := range errs {
			pending[name][j].Err = err
		}
		return c.storeReady(ctx, in, starts[name], errs)
	})
	for i, name := range names {
		for _, r := range pending[name] {
			r.Err = cmp.Or(r.Err, failed[i])
		}
	}
}

// TopicResult is the result for one topic of a request.
type TopicResult struct {
	Topic string
	ID    TopicID
	Err   error
}

// DeleteShareOffsets deletes a share group's state in the named topics (Kafka's
// DeleteShareGroupOffsets), and returns one result per topic in request order. A topic in which the
// group has no state gets ErrUnknownTopicOrPartition. After ErrNotAvailable a topic's state may be
// partly deleted; the rest is deleted by a retry, or before the group next uses the topic.
//
// It fails with ErrShareUnsupported; a *GroupError wrapping ErrGroupNotFound, ErrNonEmptyGroup or
// ErrInvalidGroupID; or a *LateError.
func (c *Coordinator) DeleteShareOffsets(ctx context.Context, group string, topics []string, from Origin) ([]TopicResult, error) {
	if err := cmp.Or(c.checkShareSupported(), checkClassicGroupID(group)); err != nil {
		return nil, err
	}
	if _, err := c.admitShareDeletion(ctx, group, from); err != nil {
		return nil, err
	}
	results, deadline := make([]TopicResult, len(topics)), time.Now().Add(shareLeaderTimeout)
	errs := eachTopic(len(topics), deadline, func(i int) (err error) {
		results[i].ID, err = c.deleteShareTopic(ctx, deadline, group, topics[i])
		return err
	})
	for i := range results {
		results[i].Topic, results[i].Err = topics[i], errs[i]
	}
	return results, nil
}

// admitShareDeletion checks that a share group's state may be deleted, and returns the group's
// topics.
func (c *Coordinator) admitShareDeletion(ctx context.Context, group string, from Origin) ([]string, error) {
	topics, err := submitRead(ctx, c, c.PartitionFor(group), func(t *tx) (topics []string, _ error) {
		g, err := t.findEmptyShare(group)
		if err != nil {
			return nil, err
		}
		for _, id := range sortedTopicIDs(g.topics) {
			topics = append(topics, g.topics[id].name)
		}
		return topics, t.checkOrigin(group, from, true)
	})
	if err != nil {
		return nil, err
	}
	return topics, c.checkNoWorker(ctx, group)
}

// deleteShareGroup implements DeleteGroup for a share group. The group remains until all of its
// state is deleted, so that a retry finds the rest.
func (c *Coordinator) deleteShareGroup(ctx context.Context, group string, from Origin) error {
	if err := c.checkShareSupported(); err != nil {
		return err
	}
	topics, err := c.admitShareDeletion(ctx, group, from)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(shareLeaderTimeout)
	err = firstError(eachTopic(len(topics), deadline, func(i int) error {
		_, err := c.deleteShareTopic(ctx, deadline, group, topics[i])
		return err
	}))
	if err != nil {
		return err
	}
	for more := true; more && err == nil; {
		more, err = submit(ctx, c, c.PartitionFor(group), func(t *tx) (bool, error) {
			g, err := t.findEmptyShare(group)
			switch {
			case err != nil:
				return false, err
			case t.dropDeletedTopics(g):
				return true, nil
			case len(g.topics) > 0:
				return false, &GroupError{Group: group, State: g.state(), Detail: "the group was used during its deletion", Err: ErrNonEmptyGroup}
			}
			t.emit(&shareGroupRecord{group, nil})
			return false, nil
		})
	}
	return err
}
