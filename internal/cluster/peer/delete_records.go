package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// DeleteRecords asks a partition's leader to advance the log start offset to before, or to the high
// watermark if before is -1, and returns the new log start offset. It is safe to retry. The error
// is an *Error or an error from Call.Wait.
func (p *Pool) DeleteRecords(ctx context.Context, id base.NodeID, tp PartitionRef, before base.Offset) (base.Offset, error) {
	index, err := indexTopics(id, kmsg.DeleteRecords, []PartitionRef{tp})
	if err != nil {
		return 0, err
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = millis32(p.cfg.Timeout.Milliseconds())
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: tp.Topic,
		Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: tp.Partition, Offset: int64(before)}}}}
	resp, err := do[*kmsg.DeleteRecordsResponse](ctx, p, id, req)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].Partition != tp.Partition {
		return 0, index.from.missingPartition(&tp)
	}
	o := resp.Topics[0].Partitions[0]
	if err := index.from.partition(&tp, o.ErrorCode, nil, -1, -1); err != nil {
		return 0, err
	}
	return base.Offset(o.LowWatermark), nil
}
