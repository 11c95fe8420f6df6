package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// EpochEnd is the end of a leader epoch in a partition.
type EpochEnd struct {
	// Epoch is the partition's largest epoch that does not exceed the requested epoch, or the
	// requested epoch if its records were deleted. It is -1 if the requested epoch is negative.
	Epoch base.LeaderEpoch
	End   base.Offset // offset after the epoch's last record, or where the log continues; -1 for a negative epoch
}

// OffsetForLeaderEpoch asks a partition's leader for the end offset of an epoch (KIP-320). known is
// the current leader epoch as known to the caller, or -1 if unknown. The error is an *Error or an
// error from Call.Wait.
func (p *Pool) OffsetForLeaderEpoch(ctx context.Context, id base.NodeID, tp TopicPartition, known, epoch base.LeaderEpoch) (EpochEnd, error) {
	index, err := indexTopics(1, func(int) *TopicPartition { return &tp })
	if err != nil {
		return EpochEnd{}, err
	}
	if err := index.needNames(); err != nil {
		return EpochEnd{}, err
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	t := kmsg.NewOffsetForLeaderEpochRequestTopic()
	t.Topic = tp.Topic
	o := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	o.Partition, o.CurrentLeaderEpoch, o.LeaderEpoch = tp.Partition, int32(known), int32(epoch)
	t.Partitions = append(t.Partitions, o)
	req.Topics = append(req.Topics, t)
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return EpochEnd{}, err
	}
	from := responseErrors{id, kmsg.OffsetForLeaderEpoch}
	resp := answer.(*kmsg.OffsetForLeaderEpochResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].Partition != tp.Partition {
		return EpochEnd{}, from.missingPartition(&tp)
	}
	end := resp.Topics[0].Partitions[0]
	if err := from.partition(&tp, end.ErrorCode, nil, -1, -1); err != nil {
		return EpochEnd{}, err
	}
	return EpochEnd{Epoch: base.LeaderEpoch(end.LeaderEpoch), End: base.Offset(end.EndOffset)}, nil
}
