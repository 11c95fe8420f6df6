package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// OffsetDelete deletes a group's committed offsets for partitions that it no longer consumes.
// Topics must have names. It returns an *Error or nil for each partition, in request order.
func (p *Pool) OffsetDelete(ctx context.Context, id base.NodeID, group string, parts []TopicPartition) ([]error, error) {
	get := func(i int) *TopicPartition { return &parts[i] }
	index, err := indexTopics(len(parts), get)
	if err != nil {
		return nil, err
	}
	if err := index.needNames(); err != nil {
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
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.OffsetDelete}
	resp := answer.(*kmsg.OffsetDeleteResponse)
	if err := from.group(group, resp.ErrorCode, nil); err != nil {
		return nil, err
	}
	out := make([]error, len(parts))
	fill := newPartitionMatcher(from, index, len(out), get)
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			if k := fill.place(t.Topic, [16]byte{}, o.Partition); k >= 0 {
				out[k] = from.partition(get(k), o.ErrorCode, nil, -1, -1)
			}
		}
	}
	if err := fill.done(); err != nil {
		return nil, err
	}
	return out, nil
}
