package coordhost

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// OffsetAndMetadata mirrors the root package's type, which documents it.
type OffsetAndMetadata struct {
	Offset      base.Offset
	LeaderEpoch base.LeaderEpoch
	Metadata    string
}

// FetchCommitted returns the committed offsets of tps, or of all partitions if tps is empty. It omits partitions
// without an offset. With req.RequireStable, unstable lists the partitions whose offsets an open transaction may
// change.
func FetchCommitted(ctx context.Context, c engine.Groups, req coordinator.FetchRequest, tps []base.TopicPartition) (
	committed map[base.TopicPartition]OffsetAndMetadata, unstable []base.TopicPartition, err error) {
	for _, tp := range tps {
		req.Partitions = append(req.Partitions, coordinator.TopicPartitions{Topic: tp.Topic, Partitions: []int32{tp.Partition}})
	}
	list, err := c.FetchOffsets(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	committed = make(map[base.TopicPartition]OffsetAndMetadata, len(list))
	for _, o := range list {
		tp := base.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		if o.Err != nil {
			unstable = append(unstable, tp)
		}
		if o.Offset >= 0 {
			committed[tp] = OffsetAndMetadata{o.Offset, o.LeaderEpoch, o.Metadata}
		}
	}
	return committed, unstable, nil
}
