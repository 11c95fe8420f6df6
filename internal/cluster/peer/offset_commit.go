package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// CommitRequest is an offset commit for a group's coordinator.
type CommitRequest struct {
	Group string
	// Epoch is the member epoch (KIP-848) or generation (classic protocol), or -1 to commit for an
	// empty group.
	Epoch      int32
	MemberID   string
	InstanceID string // group.instance.id; empty for none
	Sequence   uint64 // orders the commits of the member; 0 for none
	Offsets    []CommitOffset
}

// CommitOffset is the next offset that the group should read from a partition.
type CommitOffset struct {
	PartitionRef // either all have names, or all have IDs
	Offset       base.Offset
	LeaderEpoch  base.LeaderEpoch // of the last consumed record; -1 if unknown
	Metadata     string
}

// OffsetCommit commits offsets. It returns an *Error or nil for each offset, in request order.
func (p *Pool) OffsetCommit(ctx context.Context, id base.NodeID, r CommitRequest) ([]error, error) {
	index, err := indexTopics(id, kmsg.OffsetCommit, r.Offsets)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation, req.MemberID, req.InstanceID = r.Group, r.Epoch, r.MemberID, wire.Nullable(r.InstanceID)
	wire.SetCommitSequence(&req.UnknownTags, r.Sequence)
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
	resp, err := do[*kmsg.OffsetCommitResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			index.match(t.Topic, t.TopicID, o.Partition, o.ErrorCode)
		}
	}
	return matched(index, index.errs)
}
