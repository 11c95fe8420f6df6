package txn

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

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var errDisk = errors.New("the disk failed")

// store is a node's disk: one partition of __transaction_state and the data partitions. It outlives
// coordinators.
type store struct {
	mu       sync.Mutex
	separate bool // markers are written separately from records
	records  []KV
	data     map[base.TopicPartition]*dataPartition
	lastID   int64 // last issued producer id
	epoch    int32 // coordinator epoch

	steps int // writes so far
	// fail, if not nil, returns the fault to inject into each write.
	fail func(step int) fault
}

// fault is an injected write failure.
type fault int

const (
	faultNone      fault = iota
	faultLost            // fails without storing
	faultUncertain       // fails after storing
	faultHalf            // fails after storing the first half of separately written markers
)

// dataPartition accepts batches and markers by the rules of a partition leader.
type dataPartition struct {
	batches   []batch
	producers map[int64]*producerState
}

type batch struct {
	producer Producer
	tag      string // the client's name for its transaction
	marker   bool
	commit   bool
}

type producerState struct {
	epoch int16
	open  bool
	ended int // index of the last marker, or -1
}

func newStore() *store { return &store{data: make(map[base.TopicPartition]*dataPartition)} }

func (s *store) partition(p base.TopicPartition) *dataPartition {
	d := s.data[p]
	if d == nil {
		d = &dataPartition{producers: make(map[int64]*producerState)}
		s.data[p] = d
	}
	return d
}

func (d *dataPartition) producer(id int64) *producerState {
	p := d.producers[id]
	if p == nil {
		p = &producerState{ended: -1}
		d.producers[id] = p
	}
	return p
}

// write calls store, subject to injected faults.
func (s *store) write(ctx context.Context, store func(half bool)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	s.steps++
	f := faultNone
	if s.fail != nil {
		f = s.fail(s.steps)
	}
	if f != faultLost {
		store(f == faultHalf)
	}
	if f != faultNone {
		return errDisk
	}
	return nil
}

func (s *store) append(records []KV) {
	for _, kv := range records {
		s.records = append(s.records, KV{Key: slices.Clone(kv.Key), Value: slices.Clone(kv.Value)})
	}
}

func (s *store) mark(m Markers, half bool) {
	list := m.Partitions
	if half {
		list = list[:len(list)/2]
	}
	for _, tp := range list {
		d := s.partition(tp)
		p := d.producer(m.Producer.ID)
		if m.Producer.Epoch < p.epoch || m.TV2 && m.Producer.Epoch == p.epoch && p.ended >= 0 {
			continue // a retry
		}
		p.epoch, p.open, p.ended = m.Producer.Epoch, false, len(d.batches)
		d.batches = append(d.batches, batch{producer: m.Producer, marker: true, commit: m.Commit})
	}
}

// stateLog is the partition of __transaction_state.
type stateLog struct {
	*store
	epoch int32
}

var _ Log = (*stateLog)(nil)

func (s *store) open() *stateLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch++
	return &stateLog{store: s, epoch: s.epoch}
}

func (l *stateLog) Append(ctx context.Context, records []KV, placed func()) error {
	return l.write(ctx, func(bool) {
		l.append(records)
		placed()
	})
}

func (l *stateLog) Finish(ctx context.Context, records []KV, markers []Markers, placed func()) error {
	return l.write(ctx, func(bool) {
		l.append(records)
		for _, m := range markers {
			l.mark(m, false)
		}
	})
}

func (l *stateLog) SeparateMarkers(partitions []base.TopicPartition) bool { return l.separate }

func (l *stateLog) WriteMarkers(ctx context.Context, m Markers) error {
	return l.write(ctx, func(half bool) { l.mark(m, half) })
}

func (l *stateLog) Replay(ctx context.Context, fn func(key, value []byte) error) error {
	l.mu.Lock()
	records := slices.Clone(l.records)
	l.mu.Unlock()
	for i, kv := range records {
		if err := fn(kv.Key, kv.Value); err != nil {
			return fmt.Errorf("offset %d: %w", i, err)
		}
	}
	return ctx.Err()
}

func (l *stateLog) Confirm(ctx context.Context) error { return ctx.Err() }
func (l *stateLog) Since() time.Time                  { return time.Time{} }
func (l *stateLog) Epoch() int32                      { return l.epoch }

func (l *stateLog) Orphaned(id string, age time.Duration) bool {
	return id == "orphan" && age >= 10*time.Second
}

// world is a test fixture: a coordinator with one partition, and its store.
type world struct {
	t testing.TB
	*store
	opts Options
	c    *Coordinator
}

func newWorld(t testing.TB, change func(*Options)) *world {
	w := &world{t: t, store: newStore()}
	w.opts = Options{
		Partitions: 1,
		Logs:       func(context.Context, int32) (Log, error) { return w.open(), nil },
		NewProducerID: func(context.Context) (int64, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.lastID++
			return w.lastID, nil
		},
	}
	if change != nil {
		change(&w.opts)
	}
	w.start()
	t.Cleanup(func() { require.NoError(t, w.c.Close()) })
	return w
}

func (w *world) start() {
	c, err := New(w.opts)
	require.NoError(w.t, err)
	w.c = c
}

// restart closes the coordinator and starts another one.
func (w *world) restart() {
	require.NoError(w.t, w.c.Close())
	w.start()
}

// has writes a state to the log, as if an earlier coordinator had left it.
func (w *world) has(id string, v value) {
	w.append([]KV{(&record{id, &v}).kv()})
}

// code returns the Kafka error name of the sentinel that err wraps.
func code(err error) string {
	if err == nil {
		return "NONE"
	}
	for _, sentinel := range []error{ErrClosed, ErrNotCoordinator, ErrNotAvailable, ErrConcurrent, ErrProducerFenced, ErrIDMapping,
		ErrState, ErrTimeout, ErrNotFound, ErrLimit, ErrPattern, ErrInvalidRequest, ErrLate} {
		if errors.Is(err, sentinel) {
			return strings.TrimSuffix(strings.Fields(sentinel.Error())[0], ":")
		}
	}
	return err.Error()
}

// show formats an id's state, producer id and epoch.
func (w *world) show(id string) string {
	d, err := w.c.Describe(w.t.Context(), id)
	if err != nil {
		return code(err)
	}
	return fmt.Sprintf("%v %d/%d", d.State, d.Producer.ID, d.Producer.Epoch)
}

// marks formats the markers of a partition.
func (w *world) marks(p base.TopicPartition) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var words []string
	for _, b := range w.partition(p).batches {
		if b.marker {
			words = append(words, fmt.Sprintf("%s %d/%d", map[bool]string{true: "commit", false: "abort"}[b.commit], b.producer.ID, b.producer.Epoch))
		}
	}
	return strings.Join(words, ", ")
}

func (w *world) init(id string) Producer {
	p, err := w.c.InitProducerID(w.t.Context(), InitRequest{TransactionalID: id, Timeout: time.Minute})
	require.NoError(w.t, err)
	return p
}

func (w *world) add(id string, p Producer, tv2 bool, partitions ...base.TopicPartition) {
	require.NoError(w.t, w.c.AddPartitions(w.t.Context(), AddRequest{TransactionalID: id, Producer: p, TV2: tv2, Partitions: partitions}))
}

// tps returns partitions 0 to n-1 of a topic.
func tps(topic string, n int) (list []base.TopicPartition) {
	for i := range n {
		list = append(list, base.TopicPartition{Topic: topic, Partition: int32(i)})
	}
	return list
}

var _ eventloop.Cycle = (*cycle)(nil)
