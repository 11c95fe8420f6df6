package catalog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Topic is one incarnation of a topic: after its deletion, a topic with the same name is another Topic.
// It is safe for concurrent use.
type Topic struct {
	Name string
	ID   engine.TopicID

	state        atomic.Pointer[topicState]
	producerView produce.Topic
	deleted      atomic.Bool
	changed      engine.Broadcast
	attached     sync.Map // see Attached
}

// topicState is replaced as a whole when the topic is altered.
type topicState struct {
	given, config topicconfig.Config
	created       time.Time
	partitions    []*Partition
	keyShape      *keyshape.Shape
	streams       *streamkey.Format
}

// set applies new metadata to t.
func (c *Catalog) set(t *Topic, r *engine.Topic) {
	own := c.ConfigOf(t.Name, r.Settings)
	s := &topicState{given: own, created: r.Created}
	if IsInternal(t.Name) { // no consumer tails it, and it should stay small
		own = own.Inherit(topicconfig.Config{SegmentBytes: 1})
	}
	s.config = c.Effective(own)
	s.config.Partitions = len(r.Parts)
	if s.given.HasStreams() {
		format, _ := streamkey.FormatOf(s.given.BareKeyShape())
		s.streams = &format
	}
	shape, _ := keyshape.Parse(s.given.BareKeyShape())
	if shape.Restricts() {
		s.keyShape = &shape
	}
	old := t.state.Load()
	if old != nil {
		s.partitions = old.partitions
	}
	switch {
	case !s.ignoresRetention() || old.ignoresRetention():
	case s.streams != nil:
		c.logger.Warn("retention has no effect on event streams; an event stays until its stream is deleted", "topic", t.Name)
	default:
		c.logger.Warn("retention has no effect on a table; to expire rows, set TopicConfig.RowTTL ("+topicconfig.RowTTLProperty+")", "topic", t.Name)
	}
	if had := len(s.partitions); len(r.Parts) > had {
		c.partitions.Add(int64(len(r.Parts) - had))
		s.partitions = append(make([]*Partition, 0, len(r.Parts)), s.partitions...)
		added := make([]Partition, len(r.Parts)-had) // one allocation; there may be many
		for i := range added {
			added[i] = Partition{Topic: t, Number: int32(had + i), At: r.Parts[had+i]}
			s.partitions = append(s.partitions, &added[i])
		}
	}
	t.state.Store(s)
	cfg := &s.config
	t.producerView.Set(&produce.State{
		Parts: r.Parts, MaxMessageBytes: cfg.MaxMessageBytes, NeedsKeys: cfg.CleanupPolicy.Compacts(), Table: cfg.Table, Aggregate: cfg.Aggregate, RejectExpiry: cfg.Table && cfg.RowTTL == 0,
		Recompress: cfg.Compression != topicconfig.ProducerCompression, Codec: cfg.Compression.Codec(), AppendTime: cfg.TimestampType == topicconfig.LogAppendTime,
		BeforeMax: max(0, cfg.MessageTimestampBeforeMax), AfterMax: max(0, cfg.MessageTimestampAfterMax), Ahead: cfg.TimestampAhead(), KeyShape: t.RowKeyShape(),
		Streams: s.streams != nil,
	})
}

// ignoresRetention reports whether a table sets a retention limit. Rejecting the limit would break
// existing programs, and enforcing it would delete their rows. s may be nil.
func (s *topicState) ignoresRetention() bool {
	return s != nil && s.given.Table && (s.given.Retention > 0 || s.given.RetentionBytes > 0)
}

// Config returns the effective config, in which no field is zero. The caller must not modify it.
func (t *Topic) Config() *topicconfig.Config { return &t.state.Load().config }

// Given returns the explicit settings. The caller must not modify them.
func (t *Topic) Given() *topicconfig.Config { return &t.state.Load().given }

// KeyShape returns the shape of the keys, or nil if it would fit any key.
func (t *Topic) KeyShape() *keyshape.Shape { return t.state.Load().keyShape }

// RowKeyShape is KeyShape for a table, which rejects other keys. It is nil for another topic, and for event
// streams, whose markers have other keys.
func (t *Topic) RowKeyShape() *keyshape.Shape {
	if s := t.state.Load(); s.config.Table && s.streams == nil {
		return s.keyShape
	}
	return nil
}

// Created returns the time of the topic's creation.
func (t *Topic) Created() time.Time { return t.state.Load().created }

// ProducerView returns the topic as producers see it.
func (t *Topic) ProducerView() *produce.Topic { return &t.producerView }

// Changed returns a channel that is closed when the topic is next altered or deleted.
func (t *Topic) Changed() <-chan struct{} { return t.changed.Next() }

// Deleted reports whether the topic has been deleted.
func (t *Topic) Deleted() bool { return t.deleted.Load() }

// Err returns ErrTopicDeleted, with the topic's name, if the topic has been deleted.
func (t *Topic) Err() error {
	if t.Deleted() {
		return engine.WithTopic(t.Name, engine.ErrTopicDeleted)
	}
	return nil
}

// Partitions returns the partitions in order. The caller must not modify the slice.
func (t *Topic) Partitions() []*Partition { return t.state.Load().partitions }

// Partition returns a partition, or ErrTopicDeleted or ErrUnknownPartition.
func (t *Topic) Partition(number int32) (*Partition, error) {
	all := t.Partitions()
	if err := t.Err(); err != nil {
		return nil, err
	}
	if number < 0 || int(number) >= len(all) {
		return nil, engine.NoPartition(t.Name, len(all), number)
	}
	return all[number], nil
}

// MapError is engine.MapError, and adds the topic's name to ErrTopicDeleted.
func (t *Topic) MapError(err error) error {
	if err == engine.ErrTopicDeleted {
		return engine.WithTopic(t.Name, err)
	}
	return engine.MapError(err)
}

// Attached returns the T that a component keeps for the topic, and calls create for it on first use. The T is
// freed with the topic. If several goroutines call create at once, all get the same result.
func Attached[T any](t *Topic, create func() *T) *T {
	var key *T
	v, ok := t.attached.Load(key)
	if !ok {
		v, _ = t.attached.LoadOrStore(key, create())
	}
	return v.(*T)
}
