package leat

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/kafka"
)

// kafkaTopic adapts a Topic to kafka.Topic.
type kafkaTopic struct{ *Topic }

var _ kafka.Topic = kafkaTopic{}

func (t kafkaTopic) UniqueID() [16]byte { return t.ID() }

func (t kafkaTopic) IsInternal() bool { return catalog.IsInternal(t.entry.Name) }

func (t kafkaTopic) Placements() []kafka.Placement {
	return t.log.broker.Placements(t.entry.ID)
}

func (t kafkaTopic) Locate(partition int32) (kafka.Location, error) {
	p, err := t.Partition(partition)
	if err != nil {
		return kafka.Location{Leader: t.log.broker.NodeID()}, err
	}
	return t.log.broker.Locate(p.entry.At)
}

func (t kafkaTopic) Resting(partition int32) (kafka.Resting, bool) {
	p, err := t.Partition(partition)
	if err != nil {
		return kafka.Resting{}, false
	}
	return t.log.broker.Resting(p.entry.At)
}

func (t kafkaTopic) Sizes(ctx context.Context) (sizes []kafka.ReplicaSize, err error) {
	if err := t.log.begin(ctx); err != nil {
		return nil, err
	}
	defer t.log.end()
	partitions := t.partitions()
	sizes = make([]kafka.ReplicaSize, 0, len(partitions))
	for _, p := range partitions {
		if r, ok := t.log.broker.Resting(p.entry.At); ok {
			sizes = append(sizes, kafka.ReplicaSize{Partition: p.entry.Number, Bytes: r.Bytes})
			continue
		}
		r, err := p.local()
		switch {
		case errors.Is(err, engine.ErrNoReplica):
		case err != nil:
			return sizes, err
		default:
			sizes = append(sizes, kafka.ReplicaSize{Partition: p.entry.Number, Bytes: r.SizeBytes()})
		}
	}
	return sizes, nil
}

func (t kafkaTopic) Rules() kafka.Rules {
	c := t.entry.Config()
	now := t.log.cfg.Clock.Now()
	r := kafka.Rules{
		Limits: recordbatch.Limits{
			MaxBatchBytes: c.MaxMessageBytes,
			RequireKeys:   c.CleanupPolicy.Compacts(),
			LogAppendTime: c.TimestampType == topicconfig.LogAppendTime,
		},
		Recompress: c.Compression != topicconfig.ProducerCompression,
		Codec:      c.Compression.Codec(),
		AppendTime: now.UnixMilli(),
		Flush:      t.entry.FlushesEachRecord(),
		AheadMax:   c.TimestampAhead().Milliseconds(),
	}
	if c.Table {
		r.Limits.Placement.Partitions = int32(t.NumPartitions())
	}
	bound := func(limit time.Duration, sign time.Duration) int64 {
		if limit == Forever {
			return 0
		}
		// Avoid 0, which means no bound. -1, the null timestamp, passes any bound.
		return cmp.Or(now.Add(sign*limit).UnixMilli(), -1)
	}
	r.Limits.MinTimestamp = bound(c.MessageTimestampBeforeMax, -1)
	r.Limits.MaxTimestamp = bound(c.MessageTimestampAfterMax, 1)
	return r
}

func (t kafkaTopic) Configs() []kafka.ConfigEntry {
	return t.entry.Given().Entries(t.log.catalog.Defaults())
}
