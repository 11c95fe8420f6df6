package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// CommitRequest is an offset commit for a group's coordinator.
type CommitRequest struct {
	Group string
	// Epoch is the member epoch (KIP-848) or generation (classic protocol), or -1 to commit for an
	// empty group.
	Epoch      int32
	MemberID   string
	InstanceID string // group.instance.id; empty for none
	Offsets    []CommitOffset
}

// CommitOffset is the next offset that the group should read from a partition.
type CommitOffset struct {
	TopicPartition // either all have names, or all have IDs
	Offset         base.Offset
	LeaderEpoch    base.LeaderEpoch // of the last consumed record; -1 if unknown
	Metadata       string
}

// OffsetCommit commits offsets. It returns an *Error or nil for each offset, in request order.
func (p *Pool) OffsetCommit(ctx context.Context, id base.NodeID, r CommitRequest) ([]error, error) {
	get := func(i int) *TopicPartition { return &r.Offsets[i].TopicPartition }
	index, err := indexTopics(len(r.Offsets), get)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation, req.MemberID = r.Group, r.Epoch, r.MemberID
	if r.InstanceID != "" {
		req.InstanceID = &r.InstanceID
	}
	for i := range index.topics {
		t := kmsg.NewOffsetCommitRequestTopic()
		t.Topic, t.TopicID = index.topics[i].Topic, index.topics[i].TopicID
		for _, j := range index.topics[i].indexes {
			o := kmsg.NewOffsetCommitRequestTopicPartition()
			c := &r.Offsets[j]
			o.Partition, o.Offset, o.LeaderEpoch, o.Metadata = c.Partition, int64(c.Offset), int32(c.LeaderEpoch), &c.Metadata
			t.Partitions = append(t.Partitions, o)
		}
		req.Topics = append(req.Topics, t)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.OffsetCommit}
	out := make([]error, len(r.Offsets))
	fill := newPartitionMatcher(from, index, len(out), get)
	for _, t := range answer.(*kmsg.OffsetCommitResponse).Topics {
		for _, o := range t.Partitions {
			if k := fill.place(t.Topic, t.TopicID, o.Partition); k >= 0 {
				out[k] = from.partition(get(k), o.ErrorCode, nil, -1, -1)
			}
		}
	}
	if err := fill.done(); err != nil {
		return nil, err
	}
	return out, nil
}
