package coordapi

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/wire"
)

// shareCoordinator is like Coordinator for a request about a share group's offsets.
func (b *Server) shareCoordinator(ctx context.Context, group string) (*coordinator.Coordinator, error) {
	if err := b.CheckGroup(group); err != nil {
		return nil, err
	}
	return b.Coordinator(ctx, group, true)
}

func (b *Server) shareHeartbeat(ctx context.Context, c kafka.Client, req *kmsg.ShareGroupHeartbeatRequest) kmsg.Response {
	resp := kmsg.NewPtrShareGroupHeartbeatResponse()
	fail := func(err error) kmsg.Response {
		resp.ErrorCode, resp.ErrorMessage = b.errorFields(err)
		return resp
	}
	co, err := b.Coordinator(ctx, req.GroupID, true) // an empty id is an invalid request here, as in Kafka
	if err != nil {
		return fail(err)
	}
	r, err := co.ShareHeartbeat(ctx, coordinator.ShareHeartbeatRequest{Group: req.GroupID, Member: req.MemberID, Epoch: req.MemberEpoch,
		Rack: wire.String(req.RackID), ClientID: c.ID, ClientHost: c.Host, Topics: req.SubscribedTopicNames})
	if err != nil {
		return fail(err)
	}
	resp.MemberID, resp.MemberEpoch = &r.Member, r.Epoch
	resp.HeartbeatIntervalMillis = int32(r.HeartbeatInterval.Milliseconds())
	if r.Assignment != nil {
		resp.Assignment = new(kmsg.NewShareGroupHeartbeatResponseAssignment())
		for _, t := range r.Assignment.Topics {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: t.ID, Partitions: t.Partitions})
		}
	}
	return resp
}

func (b *Server) describeShareGroups(ctx context.Context, req *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	resp := kmsg.NewPtrShareGroupDescribeResponse()
	groups := distinct(req.GroupIDs)
	described, errs := make([]coordinator.GroupDescription, len(groups)), make([]error, len(groups))
	fanout.Each(len(groups), func(i int) { described[i], errs[i] = b.describeShareGroup(ctx, groups[i]) })
	for i, group := range groups {
		o, d := kmsg.NewShareGroupDescribeResponseGroup(), &described[i]
		o.ErrorCode, o.ErrorMessage = b.errorFields(errs[i])
		o.GroupID, o.GroupState, o.GroupEpoch, o.AssignmentEpoch, o.Assignor = group, string(d.State), d.Epoch, d.AssignmentEpoch, d.Assignor
		for _, m := range d.Members {
			om := kmsg.NewShareGroupDescribeResponseGroupMember()
			om.MemberID, om.RackID, om.MemberEpoch = m.Member, wire.Nullable(m.Rack), m.Epoch
			om.ClientID, om.ClientHost, om.SubscribedTopicNames = m.ClientID, m.ClientHost, m.Topics
			for _, t := range m.Assigned {
				om.Assignment.TopicPartitions = append(om.Assignment.TopicPartitions,
					kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{TopicID: t.ID, Topic: t.Topic, Partitions: t.Partitions})
			}
			o.Members = append(o.Members, om)
		}
		resp.Groups = append(resp.Groups, o)
	}
	return resp
}

func (b *Server) describeShareGroup(ctx context.Context, group string) (coordinator.GroupDescription, error) {
	if err := b.CheckGroup(group); err != nil {
		return coordinator.GroupDescription{}, err
	}
	d, err := b.describeGroup(ctx, group)
	if err == nil && d.Protocol != coordinator.ProtocolShare {
		return coordinator.GroupDescription{}, coordinator.UnknownGroup(group)
	}
	return d, err
}

func (b *Server) describeShareOffsets(ctx context.Context, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	resp.Groups = make([]kmsg.DescribeShareGroupOffsetsResponseGroup, len(req.Groups))
	seen := make(map[string]struct{}, len(req.Groups))
	var described errgroup.Group
	described.SetLimit(describedSharesMax)
	for i := range req.Groups {
		g, out := &req.Groups[i], &resp.Groups[len(seen)]
		if _, again := seen[g.GroupID]; !again {
			seen[g.GroupID] = struct{}{}
			described.Go(func() error {
				*out = b.describeQueue(ctx, g)
				return nil
			})
		}
	}
	_ = described.Wait() // errors are in the response
	resp.Groups = resp.Groups[:len(seen)]
	return resp
}

const (
	// describedSharesMax limits the groups that a request describes at a time. Each may wait for a leader.
	describedSharesMax = 16
	// describeQueueTimeout is how long leat's tools wait for leaders, before they show what is known.
	describeQueueTimeout = 3 * time.Second
)

// describeQueue is describeShareOffsetsOf, and adds the dead letters if the request asks for them.
func (b *Server) describeQueue(ctx context.Context, g *kmsg.DescribeShareGroupOffsetsRequestGroup) kmsg.DescribeShareGroupOffsetsResponseGroup {
	if !wire.AsksQueue(&g.UnknownTags) || b.CheckGroup(g.GroupID) != nil {
		return b.describeShareOffsetsOf(ctx, g)
	}
	ctx, cancel := context.WithTimeout(ctx, describeQueueTimeout)
	defer cancel()
	var out kmsg.DescribeShareGroupOffsetsResponseGroup
	var wg sync.WaitGroup
	wg.Go(func() { out = b.describeShareOffsetsOf(ctx, g) })
	dead, err := b.DeadLetters(ctx, g.GroupID)
	if err != nil {
		dead.Count, dead.Ranges, dead.Error = 0, nil, err.Error()
	}
	wg.Wait()
	wire.SetQueue(&out.UnknownTags, dead)
	return out
}

func (b *Server) describeShareOffsetsOf(ctx context.Context, g *kmsg.DescribeShareGroupOffsetsRequestGroup) kmsg.DescribeShareGroupOffsetsResponseGroup {
	var want []coordinator.TopicPartitions // nil for all topics
	if g.Topics != nil {
		want = make([]coordinator.TopicPartitions, 0, len(g.Topics))
	}
	for _, t := range g.Topics {
		want = append(want, coordinator.TopicPartitions{Topic: t.Topic, Partitions: t.Partitions})
	}
	var topics []coordinator.ShareTopicProgress
	co, err := b.shareCoordinator(ctx, g.GroupID)
	if err == nil {
		topics, err = co.DescribeShareOffsets(ctx, g.GroupID, want)
	}
	out := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: g.GroupID}
	out.ErrorCode, out.ErrorMessage = b.errorFields(err)
	for _, t := range topics {
		o := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic, TopicID: t.ID}
		for i, r := range t.Progress {
			// Kafka reports no progress without state, but records that wait must not look like an empty queue.
			if r.NoState && r.Lag == 0 && !wire.AsksQueue(&g.UnknownTags) {
				r = coordinator.NoShareProgress()
			}
			if want == nil && r == coordinator.NoShareProgress() {
				continue
			}
			p := kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{Partition: t.Partitions[i],
				StartOffset: int64(r.StartOffset), LeaderEpoch: int32(r.LeaderEpoch), Lag: r.Lag}
			p.ErrorCode, p.ErrorMessage = b.errorFields(r.Err)
			if r.Lag >= 0 && wire.AsksQueue(&g.UnknownTags) {
				wire.SetQueue(&p.UnknownTags, r.Counts)
			}
			o.Partitions = append(o.Partitions, p)
		}
		out.Topics = append(out.Topics, o)
	}
	return out
}

func (b *Server) alterShareOffsets(ctx context.Context, c kafka.Client, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	var offsets []coordinator.ShareOffset
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			offsets = append(offsets, coordinator.ShareOffset{Topic: t.Topic, Partition: p.Partition, Offset: base.Offset(p.StartOffset)})
		}
	}
	var results []coordinator.PartitionResult
	co, err := b.shareCoordinator(ctx, req.GroupID)
	if err == nil {
		err = unlessAbandoned(c, func(a base.Arrival) (err error) {
			results, err = co.AlterShareOffsets(ctx, req.GroupID, offsets, origin(c, a))
			return err
		})
	}
	if errors.Is(err, coordinator.ErrLate) {
		return nil
	}
	resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
	resp.ErrorCode, resp.ErrorMessage = b.errorFields(err)
	for _, r := range results {
		if n := len(resp.Topics); n == 0 || resp.Topics[n-1].Topic != r.Topic {
			resp.Topics = append(resp.Topics, kmsg.AlterShareGroupOffsetsResponseTopic{Topic: r.Topic, TopicID: r.ID})
		}
		t := &resp.Topics[len(resp.Topics)-1]
		p := kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: r.Partition}
		p.ErrorCode, p.ErrorMessage = b.errorFields(r.Err)
		t.Partitions = append(t.Partitions, p)
	}
	return resp
}

func (b *Server) deleteShareOffsets(ctx context.Context, c kafka.Client, req *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	var topics []string
	for _, t := range req.Topics {
		topics = append(topics, t.Topic)
	}
	topics = distinct(topics)
	var results []coordinator.TopicResult
	co, err := b.shareCoordinator(ctx, req.GroupID)
	if err == nil {
		err = unlessAbandoned(c, func(a base.Arrival) (err error) {
			results, err = co.DeleteShareOffsets(ctx, req.GroupID, topics, origin(c, a))
			return err
		})
	}
	if errors.Is(err, coordinator.ErrLate) {
		return nil
	}
	resp := kmsg.NewPtrDeleteShareGroupOffsetsResponse()
	resp.ErrorCode, resp.ErrorMessage = b.errorFields(err)
	for _, r := range results {
		t := kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: r.Topic, TopicID: r.ID}
		t.ErrorCode, t.ErrorMessage = b.errorFields(r.Err)
		resp.Topics = append(resp.Topics, t)
	}
	return resp
}
