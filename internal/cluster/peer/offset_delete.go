package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// OffsetDelete deletes a group's committed offsets for partitions that it no longer consumes.
// It returns an *Error or nil for each partition, in request order.
func (p *Pool) OffsetDelete(ctx context.Context, id base.NodeID, group string, parts []base.TopicPartition) ([]error, error) {
	index, err := indexTopics(id, kmsg.OffsetDelete, byName(parts))
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group = group
	for i := range index.topics {
		t := kmsg.NewOffsetDeleteRequestTopic()
		t.Topic = index.topics[i].Topic
		for _, j := range index.topics[i].indexes {
			o := kmsg.NewOffsetDeleteRequestTopicPartition()
			o.Partition = parts[j].Partition
			t.Partitions = append(t.Partitions, o)
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := do[*kmsg.OffsetDeleteResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	if err := index.from.group(group, resp.ErrorCode, nil); err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			index.match(t.Topic, [16]byte{}, o.Partition, o.ErrorCode)
		}
	}
	return matched(index, index.errs)
}
