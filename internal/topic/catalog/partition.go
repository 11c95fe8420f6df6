package catalog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Partition is a partition of a Topic. Its methods return errors that name the topic and partition.
// It is safe for concurrent use.
type Partition struct {
	Topic  *Topic
	Number int32
	At     engine.Partition
}

// Name returns the partition's topic and number.
func (p *Partition) Name() base.TopicPartition {
	return base.TopicPartition{Topic: p.Topic.Name, Partition: p.Number}
}

// Bounds returns the log start offset and high watermark of the local replica. Without a local
// replica it queries the leader, retrying until ctx is done.
func (p *Partition) Bounds(ctx context.Context) (low, hw base.Offset, err error) {
	if err := p.Topic.Err(); err != nil {
		return 0, 0, err
	}
	low, hw, err = p.At.Bounds(ctx)
	return low, hw, p.MapError(err)
}

// LeaderBounds is like Bounds but always returns the leader's offsets.
func (p *Partition) LeaderBounds(ctx context.Context) (low, hw base.Offset, err error) {
	if err := p.Topic.Err(); err != nil {
		return 0, 0, err
	}
	low, hw, err = p.At.LeaderBounds(ctx)
	return low, hw, p.MapError(err)
}

// End returns the leader's high watermark, or its last stable offset if committed is set.
func (p *Partition) End(ctx context.Context, committed bool) (base.Offset, error) {
	if !committed {
		_, end, err := p.LeaderBounds(ctx)
		return end, err
	}
	if err := p.Topic.Err(); err != nil {
		return 0, err
	}
	end, err := p.At.StableEnd(ctx)
	return end, p.MapError(err)
}

// CountRecords returns the number of records in [from, to), without transaction markers and, if committed is set,
// aborted records. It overestimates a long range.
func (p *Partition) CountRecords(ctx context.Context, from, to base.Offset, committed bool) (int64, error) {
	if from >= to {
		return 0, nil
	}
	n, err := p.At.CountRecords(ctx, from, to, committed)
	return n, p.MapError(err)
}

// OffsetForTime returns the offset and timestamp of the first record at or after t, or else the high watermark
// and the zero time.
func (p *Partition) OffsetForTime(ctx context.Context, t time.Time) (base.Offset, time.Time, error) {
	if err := p.Topic.Err(); err != nil {
		return 0, time.Time{}, err
	}
	o, at, err := p.At.OffsetForTime(ctx, base.UnixMillis(t))
	return o, at, p.MapError(err)
}

// Local returns the partition in this node's store. It fails with ErrTopicDeleted or, in a cluster,
// ErrNoReplica.
func (p *Partition) Local() (engine.LocalReplica, error) {
	if err := p.Topic.Err(); err != nil {
		return nil, err
	}
	r, err := p.At.Local()
	return r, p.MapError(err)
}

// MapError is PartitionError for p.
func (p *Partition) MapError(err error) error { return PartitionError(p.Topic.Name, p.Number, err) }

// PartitionError translates an error of the store or the engine into one that the program can act on. It adds
// the topic and partition, unless the error describes the whole failure.
func PartitionError(topic string, partition int32, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*storetype.OffsetOutOfRangeError](err); ok {
		return &engine.OffsetOutOfRangeError{Topic: topic, Partition: partition, Offset: e.Offset, LogStart: e.LogStart, HighWatermark: e.HighWatermark}
	}
	if errors.Is(err, storetype.ErrPartitionDropped) {
		return engine.WithTopic(topic, engine.ErrTopicDeleted)
	}
	_, named := err.(*engine.TopicError)
	_, mirror := errors.AsType[mirrorError](err)
	if named || mirror || errors.Is(err, storetype.ErrClosed) || errors.Is(err, engine.ErrTopicDeleted) || errors.Is(err, engine.ErrNoReplica) {
		return engine.MapError(err)
	}
	return fmt.Errorf("topic %q partition %d: %w", topic, partition, err)
}

// mirrorError is an error that mirrors one of the root package's; see base.AsPublic.
type mirrorError interface {
	error
	As(target any) bool
}

// perPartition holds a T for each partition of one topic; see Attached. It is safe for concurrent use.
type perPartition[T any] struct {
	mu  sync.Mutex
	all []*T
}

// of returns p's T, which starts as the zero value.
func (s *perPartition[T]) of(p *Partition) *T {
	s.mu.Lock()
	defer s.mu.Unlock()
	if int(p.Number) >= len(s.all) {
		added := make([]T, len(p.Topic.Partitions())-len(s.all)) // one allocation; there may be many
		for i := range added {
			s.all = append(s.all, &added[i])
		}
	}
	return s.all[p.Number]
}

// State returns the T that a component keeps for a partition. It starts as the zero value.
func State[T any](p *Partition) *T {
	return Attached(p.Topic, func() *perPartition[T] { return new(perPartition[T]) }).of(p)
}
