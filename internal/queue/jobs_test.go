package queue

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

// countingStorage is a memoryStorage that counts the keys read, and sorts them only after a write.
type countingStorage struct {
	memoryStorage
	sorted []string
	read   int
}

func (s *countingStorage) Get(key []byte) ([]byte, error) {
	s.read++
	return s.memoryStorage.Get(key)
}

func (s *countingStorage) Scan(from, to []byte, fn func(key, value []byte) bool) error {
	if s.sorted == nil {
		s.sorted = slices.Sorted(maps.Keys(s.memoryStorage))
	}
	i, _ := slices.BinarySearch(s.sorted, string(from))
	for ; i < len(s.sorted) && s.sorted[i] < string(to); i++ {
		if s.read++; !fn([]byte(s.sorted[i]), s.memoryStorage[s.sorted[i]]) {
			break
		}
	}
	return nil
}

// largeQueue has delayed items as an earlier version stored them. Every thousandth has had an attempt.
type largeQueue struct {
	*Queue
	t       *testing.T
	storage *countingStorage
	log     memoryLog
}

const largeDue = 1_000_000

func newLargeQueue(t *testing.T, items int) *largeQueue {
	x := &largeQueue{t: t, storage: &countingStorage{memoryStorage: memoryStorage{}}}
	for i := range int64(items) {
		x.log.add(nil, largeDue+i)
		it := item{offset: base.Offset(i), flags: flagCopied, deliveries: int(boolNumber(i%1000 == 999))}
		x.storage.memoryStorage[string(copyKey(it.offset))] = x.log.records[i].encode()
		x.storage.memoryStorage[string(makeKey(kindDelayed, largeDue+i+int64(it.deliveries), i))] = it.encode()
	}
	h := head{sequence: 1, exists: true, cursor: base.Offset(items)}
	h.lengths[delayedList] = int64(items)
	x.storage.memoryStorage[string(HeadKey())] = h.encode()
	x.load()
	return x
}

func (x *largeQueue) load() {
	var err error
	x.Queue, err = Load(x.storage, &x.log, Config{}, Time{})
	require.NoError(x.t, err)
}

func (x *largeQueue) step(fn func()) {
	x.Begin(Config{}, Time{})
	fn()
	w, _, err := x.End()
	require.NoError(x.t, err)
	if x.storage.apply(w); len(w.Ops) > 0 {
		x.storage.sorted = nil
	}
}

// apply returns the outcome of an action, and the steps that it has taken.
func (x *largeQueue) apply(kind ActionKind, offset base.Offset, due int64) (o Outcome, steps int) {
	for a := (Action{Kind: kind, Offset: offset, Due: due, ID: x.sequence}); steps == 0 || o.Again; a.From, steps = o.Next, steps+1 {
		x.step(func() { o = x.Act(a) })
	}
	return o, steps
}

func TestIndexIsBuiltInStepsWhileItemsChange(t *testing.T) {
	x := newLargeQueue(t, 3*indexKeysMax)
	for _, offset := range []base.Offset{999, 23_999} { // before and after the position
		o, _ := x.apply(Cancel, offset, 0)
		require.Equal(t, Outcome{State: Retrying, Applied: true}, o)
		require.True(t, x.Indexing())
		x.load()
	}
	info, err := x.Describe()
	require.NoError(t, err)
	require.Zero(t, info.Retrying+info.Scheduled, "unknown")
	page, err := x.List(Listing{State: Retrying, Limit: 100})
	require.NoError(t, err)
	require.True(t, page.Stalled)

	x.step(func() {})
	info, err = x.Describe()
	require.NoError(t, err)
	require.Equal(t, [2]int64{22, 3*indexKeysMax - 24}, [2]int64{info.Retrying, info.Scheduled})
	page, err = x.List(Listing{State: Retrying, Limit: 100})
	require.NoError(t, err)
	require.Len(t, page.Jobs, 22)
}

func TestCostDoesNotDependOnWaitingJobs(t *testing.T) {
	cost := func(items int) (reads []int) {
		x := newLargeQueue(t, items)
		for x.Indexing() {
			x.step(func() {})
		}
		for _, state := range []State{Ready, InFlight, Retrying, Scheduled, Blocked, Dead} {
			x.storage.read = 0
			_, err := x.List(Listing{State: state, Limit: 2})
			require.NoError(t, err)
			reads = append(reads, x.storage.read)
		}
		for _, offset := range []int{items - 1, items - 2} { // retrying and scheduled
			x.storage.read = 0
			o, _ := x.apply(Reschedule, base.Offset(offset), 5)
			require.True(t, o.Applied)
			reads = append(reads, x.storage.read)
		}
		return reads
	}
	require.Equal(t, cost(3000), cost(30_000))
}

func TestSearchTakesSeveralSteps(t *testing.T) {
	testenv.Sequential(t)
	x := newLargeQueue(t, searchKeysMax+10)
	x.apply(Reschedule, 0, Never)
	o, steps := x.apply(Cancel, 0, 0)
	require.Equal(t, Outcome{State: Scheduled, Applied: true}, o)
	require.Equal(t, 2, steps)
}

func TestCancelSparesTheAcknowledgementsOfKafkaMember(t *testing.T) {
	f, client := newFixture(t, 3), Member{ID: "client"}
	f.step(func(q *Queue) { require.Len(t, q.Acquire(nil, Request{Member: client, MaxRecords: 3}), 3) })
	f.step(func(q *Queue) {
		require.Equal(t, Outcome{State: InFlight, Applied: true}, q.Act(Action{Kind: Cancel, Offset: 1, ID: 1}))
	})
	f.step(func(q *Queue) {
		info, err := q.Describe()
		require.NoError(t, err)
		require.EqualValues(t, 2, info.Acquired)
		require.NoError(t, q.Acknowledge(client, Ack{First: 0, Last: 2, Type: Release}))
	})
	f.step(func(q *Queue) {
		again := q.Acquire(nil, Request{Member: client, MaxRecords: 3})
		require.Len(t, again, 2)
		require.Equal(t, []base.Offset{0, 2}, []base.Offset{again[0].Offset, again[1].Offset})
	})
}
