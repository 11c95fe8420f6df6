package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// memLog is an in-memory Log that can be made to fail or block.
type memLog struct {
	mu      sync.Mutex
	entries []Entry
	next    base.Offset
	ended   map[int64]base.Offset // the last marker of each producer
	epochs  map[int64]int16       // producer epochs
	appends int
	// fail, if not nil, is called before each append. landed means that the failed append is stored
	// anyway.
	fail func() (err error, landed bool)
	// gate, if not nil, blocks each append until it can be received from.
	gate chan struct{}
	// waiting is signaled when an append blocks at the gate.
	waiting chan struct{}
	// since is the result of Since.
	since time.Time
}

var _ Log = (*memLog)(nil)

func (l *memLog) Append(ctx context.Context, records []KV) error {
	return l.write(ctx, func() { l.add(noProducer, records) })
}

func (l *memLog) AppendPending(ctx context.Context, batches []*PendingBatch) error {
	return l.write(ctx, func() {
		for _, b := range batches {
			p := b.Producer
			if rejection, ok := b.Payload.(error); ok {
				b.Err = rejection
			} else if p.Epoch < l.epochs[p.ID] {
				b.Err = ErrProducerEpoch
			} else if p.Ended != l.endedAt(p.ID) {
				b.Err = ErrTransactionEnded
			} else {
				b.First = l.next
				l.add(p.ID, b.Records)
			}
		}
	})
}

// write calls add unless a failure is injected.
func (l *memLog) write(ctx context.Context, add func()) error {
	if l.gate != nil {
		l.waiting <- struct{}{}
		select {
		case <-l.gate:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var err error
	landed := true
	if l.fail != nil {
		err, landed = l.fail()
	}
	if err == nil || landed {
		l.appends++
		add()
	}
	return err
}

func (l *memLog) add(producer int64, records []KV) {
	for _, kv := range records {
		l.entries = append(l.entries, Entry{KV: KV{Key: slices.Clone(kv.Key), Value: slices.Clone(kv.Value)}, Offset: l.next, Producer: producer})
		l.next++
	}
}

// mark ends a producer's transaction and returns the marker's offset.
func (l *memLog) mark(producer int64, epoch int16, commit bool) base.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended == nil {
		l.ended, l.epochs = map[int64]base.Offset{}, map[int64]int16{}
	}
	at := l.next
	l.entries = append(l.entries, Entry{Offset: at, Producer: producer, Marker: true, Commit: commit})
	l.ended[producer], l.epochs[producer] = at, epoch
	l.next++
	return at
}

// has reports whether the log has a commit of offset, which must be unique.
func (l *memLog) has(offset base.Offset) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.entries, func(e Entry) bool {
		r, err := decodeRecord(e.Key, e.Value)
		o, ok := r.(*offsetRecord)
		return err == nil && ok && o.value != nil && o.value.offset == int64(offset)
	})
}

// producer returns the Producer for a new commit.
func (l *memLog) producer(id int64) *Producer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return &Producer{ID: id, Epoch: l.epochs[id], Ended: l.endedAt(id)}
}

func (l *memLog) endedAt(producer int64) base.Offset {
	if at, any := l.ended[producer]; any {
		return at
	}
	return -1
}

func (l *memLog) Since() time.Time { return l.since }

func (l *memLog) Confirm(context.Context) error { return nil }

func (l *memLog) Replay(ctx context.Context, fn func(Entry) error) error {
	l.mu.Lock()
	entries := slices.Clone(l.entries)
	l.mu.Unlock()
	for _, e := range entries {
		if err := fn(e); err != nil {
			return fmt.Errorf("offset %d: %w", e.Offset, err)
		}
	}
	return ctx.Err()
}

// failNext makes the next append fail. If landed is set, its records are stored anyway.
func (l *memLog) failNext(landed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail = func() (error, bool) {
		l.fail = nil
		return errDisk, landed
	}
}

// compact keeps the last record of each key, ignoring aborted transactions. It keeps tombstones,
// and markers of transactions without records, only if tombstones is set. It stops at the start of
// the oldest open transaction.
func (l *memLog) compact(tombstones bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	type outcome struct{ open, committed bool }
	outcomes := make([]outcome, len(l.entries)) // outcome of each entry's transaction
	last := map[string]int{}
	for i, e := range l.entries {
		outcomes[i] = outcome{committed: true}
		if e.Producer == noProducer || e.Marker {
			continue
		}
		end := slices.IndexFunc(l.entries[i:], func(o Entry) bool { return o.Marker && o.Producer == e.Producer })
		outcomes[i] = outcome{open: end < 0, committed: end >= 0 && l.entries[i+end].Commit}
	}
	stable := slices.IndexFunc(outcomes, func(o outcome) bool { return o.open })
	if stable < 0 {
		stable = len(l.entries)
	}
	for i, e := range l.entries[:stable] {
		if !e.Marker && outcomes[i].committed {
			last[string(e.Key)] = i
		}
	}
	var kept []Entry
	ends := map[int64]bool{} // producers with records awaiting a marker
	for i, e := range l.entries {
		keep := i >= stable || tombstones || ends[e.Producer]
		if !e.Marker {
			keep = i >= stable || outcomes[i].committed && last[string(e.Key)] == i && (e.Value != nil || tombstones)
		}
		if keep {
			kept = append(kept, e)
		}
		ends[e.Producer] = !e.Marker && (keep || ends[e.Producer])
	}
	l.entries = kept
}

func (l *memLog) appendCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.appends
}

// memTopics is a mutable Topics.
type memTopics struct {
	mu       sync.Mutex
	topics   map[string]Topic
	watchers map[*func(string)]struct{}
	lookups  int  // calls of Topic and Names
	last     byte // last issued topic id
}

var _ Topics = (*memTopics)(nil)

func newTopics() *memTopics {
	return &memTopics{topics: map[string]Topic{}, watchers: map[*func(string)]struct{}{}}
}

func (t *memTopics) Topic(name string) (Topic, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lookups++
	topic, ok := t.topics[name]
	return topic, ok
}

func (t *memTopics) Names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lookups++
	return sortedKeys(t.topics)
}

func (t *memTopics) Watch(changed func(string)) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.watchers[&changed] = struct{}{}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.watchers, &changed)
	}
}

// set creates a topic, changes its partition count, or deletes it if count is 0.
func (t *memTopics) set(name string, count int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	topic, ok := t.topics[name]
	switch {
	case count == 0:
		delete(t.topics, name)
	case ok:
		topic.Partitions = count
		t.topics[name] = topic
	default:
		t.last++
		t.topics[name] = Topic{ID: TopicID{15: t.last}, Partitions: count}
	}
	for changed := range t.watchers {
		(*changed)(name)
	}
}

// world is a test fixture: a coordinator with one group partition, its log and its topics.
type world struct {
	topics *memTopics
	log    *memLog
	opts   Options
	c      *Coordinator
}

func newWorld(t require.TestingT, change func(*Options)) *world {
	w := &world{topics: newTopics(), log: &memLog{}}
	w.opts = Options{
		Topics:     w.topics,
		Partitions: 1,
		Logs:       func(context.Context, int32) (Log, error) { return w.log, nil },
	}
	if change != nil {
		change(&w.opts)
	}
	w.start(t)
	return w
}

func (w *world) start(t require.TestingT) {
	c, err := New(w.opts)
	require.NoError(t, err)
	w.c = c
}

func (w *world) close(t require.TestingT) { require.NoError(t, w.c.Close()) }

// client is the client-side state of an in-process member.
type client struct {
	c            *Coordinator
	group, id    string
	instance     string
	epoch        int32
	owned        []TopicPartitions // partitions being consumed
	assigned     []TopicPartitions // last assignment received
	topics       []string
	topicFilter  *access.Sight
	needsAck     bool
	lastResponse HeartbeatResponse
}

func (m *client) take(resp HeartbeatResponse) {
	m.lastResponse = resp
	m.id, m.epoch = resp.Member, resp.Epoch
	if resp.Assignment != nil {
		m.assigned = resp.Assignment.Topics
		m.needsAck = true
	}
}

func (m *client) send(ctx context.Context, req HeartbeatRequest) (HeartbeatResponse, error) {
	req.Group, req.Member, req.InstanceID, req.TopicFilter = m.group, m.id, m.instance, m.topicFilter
	resp, err := m.c.Heartbeat(ctx, req)
	if err == nil {
		m.take(resp)
	}
	return resp, err
}

func (m *client) join(ctx context.Context, topics ...string) (HeartbeatResponse, error) {
	m.topics = topics
	m.owned = nil
	return m.send(ctx, HeartbeatRequest{Topics: topics, RebalanceTimeout: minute})
}

// beat sends a heartbeat that acknowledges the last assignment if it is new.
func (m *client) beat(ctx context.Context) (HeartbeatResponse, error) {
	req := HeartbeatRequest{Epoch: m.epoch}
	if m.needsAck {
		m.owned = m.assigned
		req.Owned = append([]TopicPartitions{}, m.owned...)
		m.needsAck = false
	}
	return m.send(ctx, req)
}

func (m *client) leave(ctx context.Context, epoch int32) error {
	_, err := m.send(ctx, HeartbeatRequest{Epoch: epoch})
	return err
}

// show formats partitions as t:0,1 u:2.
func show(list []TopicPartitions) string {
	if len(list) == 0 {
		return "-"
	}
	var words []string
	for _, tp := range list {
		words = append(words, fmt.Sprintf("%s:%s", tp.Topic, strings.Trim(strings.ReplaceAll(fmt.Sprint(tp.Partitions), " ", ","), "[]")))
	}
	return strings.Join(words, " ")
}

// code returns the Kafka error name of the sentinel that err wraps.
func code(err error) string {
	for _, sentinel := range []error{ErrClosed, ErrNotCoordinator, ErrNotAvailable, ErrUnknownMember, ErrFencedMemberEpoch,
		ErrStaleMemberEpoch, ErrFencedInstance, ErrUnreleasedInstance, ErrGroupNotFound, ErrNonEmptyGroup, ErrGroupMaxSize,
		ErrGroupSubscribedToTopic, ErrUnsupportedAssignor, ErrInvalidRequest, ErrUnknownTopicOrPartition,
		ErrOffsetMetadataTooLarge, ErrIllegalGeneration, ErrRebalanceInProgress, ErrMemberIDRequired, ErrInconsistentProtocol,
		ErrInvalidSessionTimeout, ErrInvalidGroupID, ErrInvalidRegex, ErrUnstableOffset, ErrProducerEpoch, ErrTransactionEnded} {
		if errors.Is(err, sentinel) {
			return strings.TrimSuffix(strings.Fields(sentinel.Error())[0], ":")
		}
	}
	return err.Error()
}
