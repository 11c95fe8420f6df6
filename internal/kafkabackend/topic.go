package kafkabackend

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// topic adapts a catalog.Topic to kafka.Topic.
type topic struct {
	b     *backend
	entry *catalog.Topic
}

var _ kafka.Topic = topic{}

func (t topic) Name() string { return t.entry.Name }

func (t topic) NumPartitions() int { return len(t.entry.Partitions()) }

func (t topic) UniqueID() [16]byte { return t.entry.ID }

func (t topic) IsInternal() bool { return catalog.IsInternal(t.entry.Name) }

func (t topic) Placements() []kafkatype.Placement {
	return t.b.Broker.Placements(t.entry.ID)
}

func (t topic) Locate(partition int32) (kafkatype.Location, error) {
	p, err := t.entry.Partition(partition)
	if err != nil {
		return kafkatype.Location{Leader: t.b.Broker.NodeID()}, err
	}
	return t.b.Broker.Locate(p.At)
}

// holeReader is an engine.Partition that has replicas on other nodes.
type holeReader interface {
	ReadHole(ctx context.Context, f *storetype.Fetch, from base.Offset, maxBytes int) bool
}

// ReadHole reads from another node what the local replica cannot, and reports whether that has succeeded.
func (t topic) ReadHole(ctx context.Context, partition int32, f *storetype.Fetch, from base.Offset, maxBytes int) bool {
	p, err := t.entry.Partition(partition)
	if err != nil {
		return false
	}
	others, ok := p.At.(holeReader)
	return ok && others.ReadHole(ctx, f, from, maxBytes)
}

func (t topic) Resting(partition int32) (kafkatype.Resting, bool) {
	p, err := t.entry.Partition(partition)
	if err != nil {
		return kafkatype.Resting{}, false
	}
	return t.b.Broker.Resting(p.At)
}

func (t topic) Sizes(ctx context.Context) (sizes []kafkatype.ReplicaSize, err error) {
	if err := t.b.o.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer t.b.o.Calls.End()
	partitions := t.entry.Partitions()
	sizes = make([]kafkatype.ReplicaSize, 0, len(partitions))
	for _, p := range partitions {
		tiered, err := t.b.o.Store.TieredBytes(p.At.ID()) // Kafka reports the size on disk
		if err != nil {
			return sizes, p.MapError(err)
		}
		if r, ok := t.b.Broker.Resting(p.At); ok {
			sizes = append(sizes, kafkatype.ReplicaSize{Partition: p.Number, Bytes: max(0, r.Bytes-tiered)})
			continue
		}
		r, err := local.Open(p)
		switch {
		case errors.Is(err, engine.ErrNoReplica):
		case err != nil:
			return sizes, err
		default:
			sizes = append(sizes, kafkatype.ReplicaSize{Partition: p.Number, Bytes: max(0, r.SizeBytes()-tiered)})
		}
	}
	return sizes, nil
}

func (t topic) Rules() kafka.Rules {
	c := t.entry.Config()
	now := t.b.o.Guard.Stamp(t.b.o.Clock.Now())
	r := kafka.Rules{
		Limits: recordbatch.Limits{
			MaxBatchBytes: c.MaxMessageBytes,
			RequireKeys:   c.CleanupPolicy.Compacts(),
			RejectExpiry:  c.Table && c.RowTTL == 0,
			KeyShape:      t.entry.RowKeyShape(),
			LogAppendTime: c.TimestampType == topicconfig.LogAppendTime,
		},
		Aggregate:  c.Aggregate,
		Streams:    t.entry.Streams(),
		Recompress: c.Compression != topicconfig.ProducerCompression,
		Codec:      c.Compression.Codec(),
		AppendTime: now.UnixMilli(),
		AheadMax:   c.TimestampAhead().Milliseconds(),
	}
	if c.Table {
		r.Limits.Placement.Partitions = int32(len(t.entry.Partitions()))
	}
	r.Limits.MinTimestamp, r.Limits.MaxTimestamp = c.TimestampBounds(now)
	return r
}

// IsTiered implements kafka.Topic.
func (t topic) IsTiered() bool { return t.entry.Config().RemoteStorage }

func (t topic) Configs() []kafkatype.ConfigEntry {
	return t.entry.Given().Entries(t.b.o.Admin.Catalog.Defaults())
}
