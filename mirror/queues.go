package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// offsetsTopic divides the groups among the brokers.
const offsetsTopic = "__consumer_offsets"

var errPartialList = errors.New("a group coordinator is missing from the list")

// unfinished is the first unfinished job of all queues in a partition.
type unfinished struct {
	queue  string
	offset int64
	err    error // why it is unknown
}

// spareJobs lowers the offsets before which prune deletes to the first unfinished jobs, because DeleteRecords would drop
// those, also the delayed ones. It removes the cursors that have nothing to delete, and adds to errs.
func (c *copier) spareJobs(ctx context.Context, before map[*cursor]int64, errs map[*cursor]error) {
	var partitions []base.TopicPartition
	for cur := range before {
		partitions = append(partitions, cur.TopicPartition)
	}
	jobs, err := c.source.unfinishedJobs(ctx, partitions)
	waiting := make(map[string]error) // by topic
	for cur, to := range before {
		job, ok := jobs[cur.TopicPartition]
		errs[cur] = cmp.Or(err, job.err)
		if errs[cur] != nil {
			delete(before, cur)
			continue
		}
		if !ok || job.offset >= to {
			continue
		}
		waiting[cur.Topic] = fmt.Errorf("queue %q has not finished the job %s:%d:%d; finish or cancel it, or detach the queue",
			job.queue, cur.Topic, cur.Partition, job.offset)
		if cur.route.source.isDiskFull() {
			errs[cur] = fmt.Errorf("%w: %w", leat.ErrDiskFull, waiting[cur.Topic])
		}
		before[cur] = job.offset
		c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) {
			if job.offset <= p.start {
				delete(before, cur)
			}
		})
	}
	type key string
	for _, name := range c.tracker.names {
		if waiting[name] != nil {
			c.tracker.faults.Begin(slog.LevelWarn, key(name), "", waiting[name], "mirror: DeleteAfter is waiting for a queue", "topic", name)
		} else if err == nil {
			c.tracker.faults.End(key(name))
		}
	}
}

// unfinishedJobs returns an entry for each of the partitions that a queue reads.
func (c *cluster) unfinishedJobs(ctx context.Context, partitions []base.TopicPartition) (map[base.TopicPartition]unfinished, error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	queues, err := c.listQueues(ctx)
	if err != nil || len(queues) == 0 {
		return nil, err
	}
	byTopic := make(map[string][]int32)
	for _, tp := range partitions {
		byTopic[tp.Topic] = append(byTopic[tp.Topic], tp.Partition)
	}
	var topics []kmsg.DescribeShareGroupOffsetsRequestGroupTopic
	for name, numbers := range byTopic {
		topics = append(topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: name, Partitions: numbers})
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	for _, queue := range queues {
		req.Groups = append(req.Groups, kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: queue, Topics: topics})
	}
	resp, err := request[*kmsg.DescribeShareGroupOffsetsResponse](ctx, c.admin, req)
	if err != nil {
		return nil, err
	}
	jobs, described := make(map[base.TopicPartition]unfinished), 0
	for _, g := range resp.Groups {
		if err := errortext.OfCode(g.ErrorCode, g.ErrorMessage); err != nil {
			return nil, fmt.Errorf("queue %q: %w", g.GroupID, err)
		}
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				described++
				tp := base.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				first, ok := jobs[tp]
				switch err := errortext.OfCode(p.ErrorCode, p.ErrorMessage); {
				case err != nil:
					jobs[tp] = unfinished{err: fmt.Errorf("queue %q: %w", g.GroupID, err)}
				case p.StartOffset < 0 && p.Lag <= 0: // the queue does not read the topic
				case !ok || first.err == nil && p.StartOffset < first.offset:
					jobs[tp] = unfinished{queue: g.GroupID, offset: max(p.StartOffset, 0)}
				}
			}
		}
	}
	if described < len(queues)*len(partitions) {
		return nil, fmt.Errorf("DescribeShareGroupOffsets: %w", adminclient.ErrNoResult)
	}
	return jobs, nil
}

// listQueues returns the share groups that the mirror may describe.
func (c *cluster) listQueues(ctx context.Context) ([]string, error) {
	queues, covered, isLeat := make(map[string]bool), make(map[int32]bool), false
	err := c.admin.bounded(ctx, func(ctx context.Context) (failed error) {
		for _, shard := range c.admin.RequestSharded(ctx, peer.NewListGroupsRequest(nil, []string{adminclient.ShareGroup})) {
			resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
			if !ok || shard.Err != nil {
				failed = cmp.Or(failed, shard.Err, adminclient.ErrNoResult)
				continue
			}
			if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
			listed := peer.ListedPartitions(resp)
			isLeat = isLeat || listed != nil
			for _, n := range listed {
				covered[n] = true
			}
			for _, g := range resp.Groups {
				if g.ProtocolType == adminclient.ShareGroup { // earlier versions ignore the filter
					queues[g.Group] = true
				}
			}
		}
		return failed
	})
	if isLeat { // the list can be whole although a node is down, and partial without an error during an election
		err = c.checkCoverage(ctx, len(covered), err)
	}
	if err != nil {
		return nil, fmt.Errorf("ListGroups: %w", err)
	}
	return slices.Sorted(maps.Keys(queues)), nil
}

// checkCoverage returns an error unless offsetsTopic has as many partitions as a list of groups covers. If the mirror may not
// describe that topic, it returns listErr.
func (c *cluster) checkCoverage(ctx context.Context, covered int, listErr error) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(offsetsTopic)}}
	switch resp, err := request[*kmsg.MetadataResponse](ctx, c.admin, req); {
	case err != nil:
		return err
	case len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0:
		return listErr
	case covered < len(resp.Topics[0].Partitions):
		return cmp.Or(listErr, errPartialList)
	}
	return nil
}
