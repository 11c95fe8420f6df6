package produce

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Topic is the view of a topic that all producers share. The Log keeps it up to date.
type Topic struct {
	Name string
	now  atomic.Pointer[State]
}

// State is an immutable snapshot of a topic's partitions and record validation settings.
type State struct {
	Parts           []engine.Partition
	MaxMessageBytes int
	NeedsKeys       bool
	Table           bool // the topic is a table, whose rows transactions can read
	Aggregate       bool // the topic belongs to an aggregate; see CheckWritable
	Streams         bool // the topic has event streams; see CheckWritable
	RejectExpiry    bool // the topic is a table without a TTL
	// KeyShape restricts the keys of a table's rows. It is nil if any key is valid.
	KeyShape *keyshape.Shape
	// Recompress makes batches use Codec instead of the producer's codec.
	Recompress bool
	Codec      recordbatch.Codec
	AppendTime bool // use log append time instead of the records' timestamps
	// BeforeMax and AfterMax limit how far a timestamp may be behind or ahead of the clock. Zero
	// means no limit.
	BeforeMax, AfterMax time.Duration
	// Ahead is how far in the future a timestamp is still considered plausible; see storetype.Append.
	Ahead time.Duration
}

// Set replaces the topic's state. Nil marks the topic as deleted.
func (t *Topic) Set(s *State) { t.now.Store(s) }

// Target is the state that one producer or transaction keeps for a topic.
type Target struct {
	Topic      *Topic
	State      *State // the state that accs corresponds to
	accs       []*accumulator
	sticky     int32 // current partition for records without a key
	stickyDone int   // bytes sent to sticky since it was chosen
}

// targetLocked looks up a topic. It may release p.mu temporarily.
func (p *Producer) targetLocked(ctx context.Context, name string) (*Target, error) {
	t := p.recent
	if t != nil && t.Topic.Name == name && t.Topic.now.Load() == t.State {
		return t, nil
	}
	t = p.topics[name]
	if t.Gone() {
		p.mu.Unlock()
		topic, err := p.Host.Topic(ctx, name)
		p.mu.Lock()
		// Another goroutine may have added the target in the meantime. It must stay: a new one would repeat its
		// sequence numbers, and the partitions would drop the batches as duplicates.
		if old := p.topics[name]; old != nil && old.Gone() {
			delete(p.topics, name)
			p.skipEpochsLocked()
		}
		if err != nil {
			return nil, err
		}
		if p.closed {
			return nil, engine.ErrClosed
		}
		t = p.topics[name]
		if t == nil {
			t = NewTarget(topic)
			p.topics[name] = t
		}
	}
	if err := t.Refresh(); err != nil {
		return nil, err
	}
	p.recent = t
	return t, nil
}

// forgetDeletedLocked releases the targets of deleted topics; their remaining batches do not need
// them. It waits until half of the targets could be stale, so that its cost per change of the
// catalog is constant.
func (p *Producer) forgetDeletedLocked() {
	if p.CatalogVersion == nil {
		return
	}
	version := p.CatalogVersion()
	if 2*(version-p.swept) < uint64(len(p.topics)) {
		return
	}
	p.swept = version
	before := len(p.topics)
	maps.DeleteFunc(p.topics, func(_ string, t *Target) bool { return t.Gone() })
	if len(p.topics) < before {
		p.skipEpochsLocked()
	}
	if p.recent.Gone() {
		p.recent = nil
	}
}

// skipEpochsLocked makes new accumulators start above the epochs used so far. A deleted topic returns if the server of a
// dialed Log is rolled back, and its partitions would drop repeated sequence numbers as duplicates. The epochs wrap early
// enough to leave each accumulator half of them.
func (p *Producer) skipEpochsLocked() {
	if p.ID >= 0 {
		p.firstEpoch = int16((int(p.lastEpoch) + 1) % (1 << 14))
		p.lastEpoch = p.firstEpoch
	}
}

// NewTarget returns a Target, which needs a Refresh before use.
func NewTarget(topic *Topic) *Target { return &Target{Topic: topic, sticky: -1} }

// Gone reports whether the topic must be looked up again. t may be nil.
func (t *Target) Gone() bool { return t == nil || t.Topic.now.Load() == nil }

// Refresh updates t to the topic's current state.
func (t *Target) Refresh() error {
	s := t.Topic.now.Load()
	if s == nil {
		return engine.WithTopic(t.Topic.Name, engine.ErrTopicDeleted)
	}
	if s != t.State {
		t.State = s
		for len(t.accs) < len(s.Parts) {
			t.accs = append(t.accs, nil)
		}
		if t.sticky < 0 {
			t.sticky = rand.Int32N(int32(len(t.accs))) // otherwise all producers would start at partition 0
		}
	}
	return nil
}

// accumulatorLocked returns the accumulator of the record's partition. It may release p.mu.
func (p *Producer) accumulatorLocked(ctx context.Context, t *Target, r *engine.Record, size int) (_ *accumulator, err error) {
	var number int32
	if p.Partitioner == nil {
		number = recordbatch.KeyPartition(r.Key, int32(len(t.accs)))
	} else if number, err = p.partitionLocked(r, int32(len(t.accs))); err != nil {
		return nil, err
	}
	if number == -1 {
		number = t.NextSticky(size)
	}
	if number < 0 || int(number) >= len(t.accs) {
		return nil, fmt.Errorf("%w: topic %q has partitions 0 to %d, the partitioner chose %d", engine.ErrUnknownPartition, r.Topic, len(t.accs)-1, number)
	}
	if p.Partitioner != nil && t.State.Table {
		if err := p.checkPlacementLocked(ctx, t.State, r, number); err != nil {
			return nil, err
		}
	}
	if a := t.accs[number]; a != nil {
		return a, nil
	}
	a := &accumulator{topic: t.Topic, number: number, part: t.State.Parts[number], id: p.ID, epoch: p.firstEpoch}
	t.accs[number] = a
	return a, nil
}

const (
	// stickyBytes is how much goes to one partition before records without a key switch to the
	// next. stickyBytesMax applies instead while that partition's batch is still open.
	stickyBytes    = 64 << 10
	stickyBytesMax = 256 << 10
)

// NextSticky returns the partition for a record without a key (KIP-794). It switches partitions
// after stickyBytes, or later if the partition's batch is still waiting to be stored, which makes
// batches fuller under load.
func (t *Target) NextSticky(size int) int32 {
	if a := t.accs[t.sticky]; t.stickyDone >= stickyBytesMax || (t.stickyDone >= stickyBytes && (a == nil || a.open == nil)) {
		t.sticky = (t.sticky + 1) % int32(len(t.accs))
		t.stickyDone = 0
	}
	t.stickyDone += size
	return t.sticky
}

// Now returns the time for Admit: the cluster's, unless this node's clock is beyond the topic's limits. The leader
// then rejects the records, like those of any client with such a clock. A dialed Log always uses its server's time.
func (s *State) Now(guard *clockguard.Guard, own time.Time) time.Time {
	now := guard.Stamp(own)
	if now != own && !guard.Follows() && (s.BeforeMax != 0 && now.Sub(own) > s.BeforeMax || s.AfterMax != 0 && own.Sub(now) > s.AfterMax) {
		return own
	}
	return now
}

// Admit validates a record and returns its timestamp. size is an upper bound on the record's size,
// including a batch header.
func (s *State) Admit(r *engine.Record, size int, now time.Time) (ms int64, err error) {
	if size > s.MaxMessageBytes+RecordSizeSlack {
		return 0, s.TooLarge(r, size)
	}
	if r.Key == nil && s.NeedsKeys {
		return 0, &InvalidRecordError{Topic: r.Topic, Rule: "records of a compacted topic need a key"}
	}
	if s.KeyShape != nil && r.Value != nil { // a tombstone may delete a row from before the shape
		if err := s.KeyShape.Check(r.Key); err != nil {
			return 0, &InvalidRecordError{Topic: r.Topic, Rule: err.Error()}
		}
	}
	if s.RejectExpiry && slices.ContainsFunc(r.Headers, func(h recordbatch.RecordHeader) bool { return h.Key == recordbatch.ExpiresHeader }) {
		return 0, engine.WithTopic(r.Topic, &engine.ConfigError{Property: topicconfig.RowTTLProperty, Value: "0",
			Rule: "must be set for rows to expire: set TopicConfig.RowTTL to a duration, or to Forever (-1) for no default TTL"})
	}
	if r.Timestamp.IsZero() {
		return now.UnixMilli(), nil
	}
	return r.Timestamp.UnixMilli(), s.checkTimestamp(r, now)
}

// CheckWritable returns an error if the program may not write to the topic.
func (s *State) CheckWritable(topic string) error {
	if s.Aggregate {
		return &InvalidRecordError{Topic: topic, Rule: aggregatestate.RuleReadOnly}
	}
	if s.Streams {
		return &InvalidRecordError{Topic: topic, Rule: streamkey.RuleOnlyAppend}
	}
	return nil
}

// TooLarge returns the error for a record whose batch would have the given size.
func (s *State) TooLarge(r *engine.Record, size int) error {
	return &RecordTooLargeError{Topic: r.Topic, Bytes: size, Limit: s.MaxMessageBytes, Setting: "the topic's max.message.bytes"}
}

// Compression returns the codec and level to use, given the producer's settings.
func (s *State) Compression(codec recordbatch.Codec, level int) (recordbatch.Codec, int) {
	if s.Recompress && s.Codec != codec {
		return s.Codec, 0
	}
	return codec, level
}

// ToAppend builds the engine.Append for a finished batch. The caller adds the producer's settings.
func (s *State) ToAppend(buf []byte, to engine.Partition, clock base.Clock, guard *clockguard.Guard) (engine.Append, error) {
	if s.AppendTime {
		recordbatch.SetLogAppendTime(buf, guard.Stamp(clock.Now()).UnixMilli())
		recordbatch.Reseal(buf)
	}
	h, err := recordbatch.ParseHeader(buf)
	return engine.Append{Append: storetype.Append{Batch: buf, Header: h, AheadMax: s.Ahead.Milliseconds()}, To: to}, err
}

// checkTimestamp returns an error if the topic does not accept the record's timestamp.
func (s *State) checkTimestamp(r *engine.Record, now time.Time) error {
	if s.AppendTime {
		return nil
	}
	bad := func(rule string, args ...any) error {
		at := r.Timestamp.Round(0) // strip the monotonic clock reading from the message
		return &InvalidRecordError{Topic: r.Topic, Rule: fmt.Sprintf("the timestamp %v is "+rule, append([]any{at}, args...)...)}
	}
	switch ms := r.Timestamp.UnixMilli(); {
	case s.BeforeMax != 0 && now.Sub(r.Timestamp) > s.BeforeMax:
		return bad("more than message.timestamp.before.max.ms (%v) behind the clock", s.BeforeMax)
	case s.AfterMax != 0 && r.Timestamp.Sub(now) > s.AfterMax:
		return bad("more than message.timestamp.after.max.ms (%v) ahead of the clock", s.AfterMax)
	case time.UnixMilli(ms).Unix() != r.Timestamp.Unix():
		return bad("outside the range of Unix milliseconds")
	case ms == -1:
		return bad("Unix millisecond -1, which is reserved for no timestamp")
	}
	return nil
}
