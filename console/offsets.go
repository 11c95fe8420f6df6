package console

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// listOffsets is adminclient.ListOffsets for all partitions of topics.
func listOffsets(ctx context.Context, client *kgo.Client, topics []*topic, time int64, committed bool) adminclient.Offsets {
	return adminclient.ListOffsets(ctx, client, func(yield func(base.TopicPartition, int32) bool) {
		for _, t := range topics {
			for _, p := range t.Partitions {
				if !yield(base.TopicPartition{Topic: t.Name, Partition: p.Number}, p.Leader) {
					return
				}
			}
		}
	}, time, committed)
}
