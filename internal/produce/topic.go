package produce

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Topic is a topic as all producers know it. The Log keeps it up to date.
type Topic struct {
	Name string
	now  atomic.Pointer[State]
}

// State is what a topic has, and asks of records. It is never changed.
type State struct {
	Parts           []engine.Partition
	MaxMessageBytes int
	NeedsKeys       bool
	Table           bool // it has rows that updates read
	// Recompress says that batches are stored with Codec, whatever the producer's is.
	Recompress bool
	Codec      recordbatch.Codec
	AppendTime bool // the log's clock counts, not the records' timestamps
	// BeforeMax and AfterMax are how far a timestamp may lie from the clock; 0 is any.
	BeforeMax, AfterMax time.Duration
	// Ahead is how far ahead a timestamp may lie to be meant, see store.Append.
	Ahead time.Duration
}

// Set gives the topic another state; nil says that it was deleted.
func (t *Topic) Set(s *State) { t.now.Store(s) }

// target is a topic as one producer sees it.
type target struct {
	topic      *Topic
	state      *State // that accs belong to
	accs       []*accumulator
	sticky     int32 // where keyless records go
	stickyDone int   // bytes that went there in its turn
}

// targetLocked finds the topic of a record. It may give up p.mu for a while.
func (p *Producer) targetLocked(ctx context.Context, name string) (*target, error) {
	t := p.topics[name]
	if t.gone() {
		p.mu.Unlock()
		topic, err := p.Host.Topic(ctx, name)
		p.mu.Lock()
		if err != nil {
			delete(p.topics, name)
			return nil, err
		}
		if p.closed {
			return nil, engine.ErrClosed
		}
		// Another goroutine may have been here meanwhile.
		if t = p.topics[name]; t == nil || t.topic != topic {
			t = newTarget(topic)
			p.topics[name] = t
		}
	}
	return t, t.follow()
}

func newTarget(topic *Topic) *target { return &target{topic: topic, sticky: -1} }

// gone reports whether the topic is to be looked up. t may be nil.
func (t *target) gone() bool { return t == nil || t.topic.now.Load() == nil }

// follow takes note of what has changed of the topic.
func (t *target) follow() error {
	s := t.topic.now.Load()
	if s == nil {
		return engine.TopicError(t.topic.Name, engine.ErrTopicDeleted)
	}
	if s != t.state {
		t.state = s
		for len(t.accs) < len(s.Parts) {
			t.accs = append(t.accs, nil)
		}
		if t.sticky < 0 {
			t.sticky = rand.Int32N(int32(len(t.accs))) // else all producers would begin at 0
		}
	}
	return nil
}

// accumulatorLocked returns that of the partition which a record goes to. It may release p.mu.
func (p *Producer) accumulatorLocked(ctx context.Context, t *target, r *Record, size int) (*accumulator, error) {
	number, err := p.partitionLocked(r, int32(len(t.accs)))
	if err != nil {
		return nil, err
	}
	if number == -1 {
		number = t.nextSticky(size)
	}
	if number < 0 || int(number) >= len(t.accs) {
		return nil, fmt.Errorf("%w: topic %q has partitions 0 to %d, the partitioner chose %d", engine.ErrUnknownPartition, r.Topic, len(t.accs)-1, number)
	}
	if err := p.checkPlacementLocked(ctx, t.state, r, number); err != nil {
		return nil, err
	}
	if a := t.accs[number]; a != nil {
		return a, nil
	}
	a := &accumulator{topic: t.topic, number: number, part: t.state.Parts[number], id: p.ID}
	t.accs[number] = a
	return a, nil
}

const (
	// stickyBytes is how much goes to one partition before the next keyless
	// record goes to another; stickyBytesMax, while the batch there has not left.
	stickyBytes    = 64 << 10
	stickyBytesMax = 256 << 10
)

// nextSticky returns where a keyless record goes (KIP-794): on to the next
// partition after stickyBytes, and later while the partition's batch still waits
// to be stored, so that under load batches are fuller.
func (t *target) nextSticky(size int) int32 {
	if a := t.accs[t.sticky]; t.stickyDone >= stickyBytesMax || (t.stickyDone >= stickyBytes && (a == nil || a.open == nil)) {
		t.sticky = (t.sticky + 1) % int32(len(t.accs))
		t.stickyDone = 0
	}
	t.stickyDone += size
	return t.sticky
}

// admit checks a record that takes at most size bytes with a batch header, and returns its timestamp.
func (s *State) admit(r *Record, size int, now time.Time) (ms int64, err error) {
	if size > s.MaxMessageBytes+recordSizeSlack {
		return 0, s.tooLarge(r, size)
	}
	if r.Key == nil && s.NeedsKeys {
		return 0, &InvalidRecordError{Topic: r.Topic, Rule: "records of a compacted topic need a key"}
	}
	if r.Timestamp.IsZero() {
		return now.UnixMilli(), nil
	}
	return r.Timestamp.UnixMilli(), s.checkTimestamp(r, now)
}

func (s *State) tooLarge(r *Record, size int) error {
	return &RecordTooLargeError{Topic: r.Topic, Bytes: size, Limit: s.MaxMessageBytes, Setting: "the topic's max.message.bytes"}
}

// compression returns how batches are compressed that would else be by codec and level.
func (s *State) compression(codec recordbatch.Codec, level int) (recordbatch.Codec, int) {
	if s.Recompress && s.Codec != codec {
		return s.Codec, 0
	}
	return codec, level
}

// toAppend makes what is stored of a finished batch. It has no producer's settings yet.
func (s *State) toAppend(buf []byte, to engine.Partition, clock base.Clock) (engine.Append, error) {
	if s.AppendTime {
		recordbatch.SetLogAppendTime(buf, clock.Now().UnixMilli())
		recordbatch.Reseal(buf)
	}
	h, err := recordbatch.ParseHeader(buf)
	return engine.Append{Append: store.Append{Batch: buf, Header: h, AheadMax: s.Ahead.Milliseconds()}, To: to}, err
}

// checkTimestamp returns an error for one that the topic does not take.
func (s *State) checkTimestamp(r *Record, now time.Time) error {
	if s.AppendTime {
		return nil
	}
	bad := func(rule string, args ...any) error {
		at := r.Timestamp.Round(0) // it shows no reading of the monotonic clock
		return &InvalidRecordError{Topic: r.Topic, Rule: fmt.Sprintf("the timestamp %v is "+rule, append([]any{at}, args...)...)}
	}
	switch ms := r.Timestamp.UnixMilli(); {
	case s.BeforeMax != 0 && now.Sub(r.Timestamp) > s.BeforeMax:
		return bad("more than message.timestamp.before.max.ms (%v) behind the clock", s.BeforeMax)
	case s.AfterMax != 0 && r.Timestamp.Sub(now) > s.AfterMax:
		return bad("more than message.timestamp.after.max.ms (%v) ahead of the clock", s.AfterMax)
	case time.UnixMilli(ms).Unix() != r.Timestamp.Unix():
		return bad("beyond what milliseconds since 1970 can hold")
	case ms == -1:
		return bad("the millisecond before 1970, which stands for none")
	}
	return nil
}
