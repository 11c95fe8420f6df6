package peer

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// Special timestamps for ListOffsets.
const (
	OffsetLatest   int64 = -1 // the high watermark
	OffsetEarliest int64 = -2 // the log start offset
)

// ListOffsetsPartition requests the offset for a timestamp in a partition.
type ListOffsetsPartition struct {
	TopicPartition // must have a name; the API has no topic IDs
	// Timestamp is in Unix milliseconds, or is OffsetLatest or OffsetEarliest.
	Timestamp   int64
	LeaderEpoch base.LeaderEpoch // as in FetchPartition
}

// LastStable requests the last stable offset from a partition's leader.
func (p *Pool) LastStable(ctx context.Context, id base.NodeID, tp TopicPartition) (base.Offset, error) {
	got, err := p.listOffsets(ctx, id, []ListOffsetsPartition{{TopicPartition: tp, Timestamp: OffsetLatest, LeaderEpoch: -1}}, 1)
	if err == nil {
		err = got[0].Err
	}
	if err != nil {
		return 0, err
	}
	return got[0].Offset, nil
}

// ListedOffset is the first record at or after a timestamp.
type ListedOffset struct {
	Offset      base.Offset // -1 if there is none
	Timestamp   int64       // of the record, in Unix milliseconds; -1 unless the lookup was by timestamp
	LeaderEpoch base.LeaderEpoch
	Err         error // an *Error
}

// ListOffsets looks up offsets on the leader of the partitions. The results are in the order of
// parts.
func (p *Pool) ListOffsets(ctx context.Context, id base.NodeID, parts []ListOffsetsPartition) ([]ListedOffset, error) {
	return p.listOffsets(ctx, id, parts, 0)
}

func (p *Pool) listOffsets(ctx context.Context, id base.NodeID, parts []ListOffsetsPartition, isolation int8) ([]ListedOffset, error) {
	index, err := indexTopics(len(parts), func(i int) *TopicPartition { return &parts[i].TopicPartition })
	if err != nil {
		return nil, err
	}
	if err := index.needNames(); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID, req.IsolationLevel = -1, isolation
	req.TimeoutMillis = millis32(p.cfg.Timeout.Milliseconds())
	for i := range index.topics {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = index.topics[i].Topic
		for _, j := range index.topics[i].indexes {
			o := kmsg.NewListOffsetsRequestTopicPartition()
			o.Partition, o.Timestamp, o.CurrentLeaderEpoch = parts[j].Partition, parts[j].Timestamp, int32(parts[j].LeaderEpoch)
			t.Partitions = append(t.Partitions, o)
		}
		req.Topics = append(req.Topics, t)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.ListOffsets}
	out := make([]ListedOffset, len(parts))
	fill := newPartitionMatcher(from, index, len(parts), func(i int) *TopicPartition { return &parts[i].TopicPartition })
	for _, t := range answer.(*kmsg.ListOffsetsResponse).Topics {
		for _, o := range t.Partitions {
			if k := fill.place(t.Topic, [16]byte{}, o.Partition); k >= 0 {
				out[k] = ListedOffset{Offset: base.Offset(o.Offset), Timestamp: o.Timestamp, LeaderEpoch: base.LeaderEpoch(o.LeaderEpoch),
					Err: from.partition(&parts[k].TopicPartition, o.ErrorCode, nil, -1, -1)}
			}
		}
	}
	if err := fill.done(); err != nil {
		return nil, err
	}
	return out, nil
}

// needNames returns an error unless every topic has a name. It is for APIs without topic IDs.
func (x *topicIndex) needNames() error {
	for i := range x.topics {
		if x.topics[i].Topic == "" {
			return fmt.Errorf("%w: topic %x needs a name because the API does not support topic ids", ErrInvalidRequest, x.topics[i].TopicID)
		}
	}
	return nil
}
