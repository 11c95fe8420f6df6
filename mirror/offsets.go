package mirror

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// leadersOf yields the partitions of topics with their leaders.
func leadersOf(topics ...*topic) iter.Seq2[base.TopicPartition, int32] {
	return func(yield func(base.TopicPartition, int32) bool) {
		for _, t := range topics {
			for n, leader := range t.leaders {
				if !yield(t.partition(int32(n)), leader) {
					return
				}
			}
		}
	}
}

// partitionsOf returns the partitions of topics.
func partitionsOf(topics ...*topic) (all []base.TopicPartition) {
	for tp := range leadersOf(topics...) {
		all = append(all, tp)
	}
	return all
}

// bounds lists the log start offsets and high watermarks of topics.
func (c *cluster) bounds(ctx context.Context, topics ...*topic) adminclient.Bounds {
	ctx, cancel := context.WithTimeout(ctx, c.link.requestTimeout())
	defer cancel()
	return adminclient.ListBounds(ctx, c.admin.Client, leadersOf(topics...))
}

// offsetsAt lists the offsets of partitions for a timestamp; see adminclient.ListOffsets.
func (c *cluster) offsetsAt(ctx context.Context, leaders iter.Seq2[base.TopicPartition, int32], timestamp int64) adminclient.Offsets {
	ctx, cancel := context.WithTimeout(ctx, c.link.requestTimeout())
	defer cancel()
	return adminclient.ListOffsets(ctx, c.admin.Client, leaders, timestamp, false)
}

// deletions returns what the leader of a partition has removed, or nil if it does not tell.
func (c *cluster) deletions(ctx context.Context, t *topic, partition int32) (*wire.Deletions, error) {
	ctx, cancel := context.WithTimeout(ctx, c.link.requestTimeout())
	defer cancel()
	leader := map[base.TopicPartition]int32{t.partition(partition): t.leaders[partition]}
	listed := adminclient.ListDeletions(ctx, c.admin.Client, maps.All(leader)).Of(t.name, partition)
	return listed.Deletions, c.partitionError(t, partition, listed.Err)
}

// commit is a committed offset.
type commit struct {
	offset   int64 // -1 for none
	metadata string
	err      error // why the offset is unknown
}

const (
	// commitBytesMax bounds a commit. Kafka stores it as one batch, which may have 1 MiB by default.
	commitBytesMax = 512 << 10
	// checkpointBytes is the usual size of a committed offset with its metadata.
	checkpointBytes = 300
)

// splitCommits yields offsets in parts whose records in the offsets topic fill w.
func splitCommits(group string, offsets map[base.TopicPartition]commit, w *window) iter.Seq[map[base.TopicPartition]commit] {
	const overhead = 64
	size := func(tp base.TopicPartition) int {
		return overhead + len(group) + len(tp.Topic) + len(offsets[tp].metadata)
	}
	return func(yield func(map[base.TopicPartition]commit) bool) {
		for partitions := range inWindows(w, slices.SortedFunc(maps.Keys(offsets), base.TopicPartition.Compare), size) {
			part := make(map[base.TopicPartition]commit, len(partitions))
			for _, tp := range partitions {
				part[tp] = offsets[tp]
			}
			if !yield(part) {
				return
			}
		}
	}
}

// committed returns a group's offset for each partition. It waits for open transactions that include one.
func (c *cluster) committed(ctx context.Context, group string, partitions []base.TopicPartition) map[base.TopicPartition]commit {
	all, w := make(map[base.TopicPartition]commit), newWindow(0)
	var err error
	for part := range inWindows(&w, slices.SortedFunc(slices.Values(partitions), base.TopicPartition.Compare), func(base.TopicPartition) int { return checkpointBytes }) {
		if err = c.fetchOffsets(ctx, group, part, all); err != nil && err != kerr.UnstableOffsetCommit {
			break
		}
	}
	for _, tp := range partitions {
		if _, ok := all[tp]; !ok {
			all[tp] = commit{offset: -1, err: c.groupError(group, cmp.Or(err, adminclient.ErrNoResult))}
		}
	}
	return all
}

// fetchOffsets adds a group's offsets for sorted partitions to all.
func (c *cluster) fetchOffsets(ctx context.Context, group string, partitions []base.TopicPartition, all map[base.TopicPartition]commit) error {
	// The topics are named, because a response for all topics omits those that the user may not describe.
	asked := kmsg.NewOffsetFetchRequestGroup()
	asked.Group = group
	for _, tp := range partitions {
		if n := len(asked.Topics); n == 0 || asked.Topics[n-1].Topic != tp.Topic {
			asked.Topics = append(asked.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: tp.Topic})
		}
		last := &asked.Topics[len(asked.Topics)-1]
		last.Partitions = append(last.Partitions, tp.Partition)
	}
	return retryWhile(ctx, func() (unstable error) {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Groups, req.RequireStable = append(req.Groups, asked), true
		resp, err := c.admin.offsetFetch(ctx, req)
		if err != nil || len(resp.Groups) == 0 {
			return cmp.Or(err, adminclient.ErrNoResult)
		}
		if err := kerr.ErrorForCode(resp.Groups[0].ErrorCode); err != nil {
			return err
		}
		for _, t := range resp.Groups[0].Topics {
			for _, p := range t.Partitions {
				err := kerr.ErrorForCode(p.ErrorCode)
				if err == kerr.UnstableOffsetCommit {
					unstable = err
				}
				all[base.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = commit{p.Offset, wire.String(p.Metadata), c.groupError(group, err)}
			}
		}
		return unstable
	}, kerr.UnstableOffsetCommit, kerr.CoordinatorLoadInProgress)
}

// offsetFetch sends a request for one group. It first tries the coordinator that has responded last, because kgo requests
// the metadata of all named topics twice when it routes an OffsetFetch itself.
func (c *client) offsetFetch(ctx context.Context, req *kmsg.OffsetFetchRequest) (resp *kmsg.OffsetFetchResponse, err error) {
	const groupsVersion = 8 // kgo converts req for earlier ones
	group := req.Groups[0].Group
	succeeded := func() bool {
		return err == nil && resp.Version >= groupsVersion && len(resp.Groups) == 1 && !kerr.IsRetriable(kerr.ErrorForCode(resp.Groups[0].ErrorCode))
	}
	if failed := c.bounded(ctx, func(ctx context.Context) error {
		if id, ok := c.coordinators.Load(group); ok {
			direct := *req // kgo may still set its version after ctx has ended
			resp, err = direct.RequestWith(ctx, c.Broker(id.(int)))
			if succeeded() {
				return nil
			}
			c.coordinators.Delete(group)
		}
		resp, err = nil, adminclient.ErrNoResult
		for _, shard := range c.RequestSharded(ctx, req) {
			resp, _ = shard.Resp.(*kmsg.OffsetFetchResponse)
			err = shard.Err
			if succeeded() {
				c.coordinators.Store(group, int(shard.Meta.NodeID))
			}
		}
		return err
	}); failed != nil {
		return nil, fmt.Errorf("OffsetFetch: %w", failed)
	}
	return resp, nil
}

// commit commits offsets, and returns the errors of those that may have failed. req names the group and the member.
func (c *cluster) commit(ctx context.Context, req *kmsg.OffsetCommitRequest, offsets map[base.TopicPartition]commit) map[base.TopicPartition]error {
	byTopic := make(map[string][]kmsg.OffsetCommitRequestTopicPartition)
	for tp, o := range offsets {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.Metadata = tp.Partition, o.offset, &o.metadata
		byTopic[tp.Topic] = append(byTopic[tp.Topic], p)
	}
	for name, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: name, Partitions: partitions})
	}
	resp, err := request[*kmsg.OffsetCommitResponse](ctx, c.admin, req)
	failed := make(map[base.TopicPartition]error, len(offsets))
	for tp := range offsets {
		failed[tp] = cmp.Or(err, adminclient.ErrNoResult)
	}
	if err == nil {
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				failed[base.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	for tp, err := range failed {
		failed[tp] = c.groupError(req.Group, err)
		if err == nil {
			delete(failed, tp)
		}
	}
	return failed
}

// groupError adds the side and the group to err, unless it is nil.
func (c *cluster) groupError(group string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s group %q: %w", c.side, group, err)
}
