package queue

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// selectAll runs a Selection to its end, and repeats every step. between runs after each.
func (f *fixture) selectAll(s Selection, between func(Selected)) (changed map[State]int64) {
	changed = make(map[State]int64)
	for s.ID = rand.Int64N(1 << 62); ; s.ID++ {
		var out, again Selected
		w, _ := f.step(func(q *Queue) { out = q.Select(s, base.Offset(len(f.log.records))) })
		require.LessOrEqual(f.t, len(w.Ops), 4*stepRecordsMax)
		require.False(f.t, out.Stalled || out.Full)
		if len(out.Changed) > 0 {
			w, _ = f.step(func(q *Queue) { again = q.Select(s, 0) })
			require.Empty(f.t, w.Ops)
			require.Equal(f.t, Selected{Changed: out.Changed, Examined: out.Examined, Next: out.Next, Repeated: true}, again)
		}
		for state, n := range out.Changed {
			changed[state] += n
		}
		if s.At = out.Next; s.At.From == nil {
			return changed
		} else if between != nil {
			between(out)
		}
	}
}

func (f *fixture) lag() (lag int64) {
	f.step(func(q *Queue) {
		info, err := q.Describe()
		require.NoError(f.t, err)
		lag = info.Lag()
	})
	return lag
}

var cancelAll = Action{Kind: Cancel}

func TestSelectionAtTheCursorLeavesNoMarks(t *testing.T) {
	const n = 2*pageRecordsMax + 1
	f := newFixture(t, n)
	require.Equal(t, map[State]int64{Ready: n}, f.selectAll(Selection{Action: cancelAll}, func(Selected) { f.log.add(nil, 0) }))
	require.Len(t, f.storage, 2, "the head and the recent actions")
	f.step(func(q *Queue) { require.EqualValues(t, n, acquire(q)[0], "later records are not selected") })
}

func TestMarksTakeBoundedMemoryAndSteps(t *testing.T) {
	const n = passedMarksMax + 100
	f := newFixture(t, 1)
	for range n {
		f.log.add([]byte("k"), 0)
	}
	f.log.add([]byte{}, 0)
	require.Equal(t, map[State]int64{Ready: n}, f.selectAll(Selection{Action: cancelAll, Key: []byte("k")}, nil))
	require.Equal(t, map[State]int64{Ready: 1}, f.selectAll(Selection{Action: cancelAll, Key: []byte{}}, nil), "an empty key is not null")
	require.EqualValues(t, 1, f.lag())
	f.step(func(q *Queue) {
		require.Equal(t, []base.Offset{0}, acquire(q))
		require.LessOrEqual(t, len(q.marks.window), windowMarksMax)
	})
	for offset := range base.Offset(stepRecordsMax) { // as many as the cursor has just passed
		f.log.add(nil, 0)
		f.storage[string(markKey(n+2+offset))] = newValue(markSkip, 0)
	}
	f.log.start = base.Offset(len(f.log.records))
	f.step(func(*Queue) {})
	require.Len(t, f.writes, 2)
	require.Len(t, f.storage, 3, "the head, the lock and the recent actions")
}

// blocked returns a queue in which the first record is available, and the others wait for it.
func blocked(t *testing.T, records int) *fixture {
	f := newFixture(t, 0)
	f.ordered = true
	for range records {
		f.log.add([]byte("k"), 0)
	}
	for range records/stepRecordsMax + 2 {
		f.step(func(q *Queue) { acquire(q) })
	}
	f.step(func(q *Queue) { require.NoError(t, q.Acknowledge(worker, Ack{Type: Return})) })
	return f
}

func TestSelectionEmptiesLongLine(t *testing.T) {
	f := blocked(t, CanceledMax+10)
	f.step(func(q *Queue) { require.True(t, q.Act(Action{Kind: Cancel, Offset: 2, ID: 1}).Applied) })
	require.Equal(t, map[State]int64{Blocked: CanceledMax + 8}, f.selectAll(Selection{Action: cancelAll, State: Blocked}, nil))
	require.EqualValues(t, 1, f.lag())
	require.Equal(t, map[State]int64{Ready: 1}, f.selectAll(Selection{Action: cancelAll}, nil))
	require.Len(t, f.storage, 2, "the head and the recent actions")
}

func TestCanceledItemsAreBounded(t *testing.T) {
	blocked(t, 3).step(func(q *Queue) {
		q.canceled = make(map[base.Offset]bool)
		for offset := range base.Offset(CanceledMax) {
			q.canceled[10+offset] = true
		}
		require.Equal(t, Outcome{State: Blocked, Full: true}, q.Act(Action{Kind: Cancel, Offset: 2, ID: 1}))
	})
}

func TestSelectionSparesTheRecordsThatItReleases(t *testing.T) {
	f := newFixture(t, 0)
	f.ordered = true
	const keys = 40
	for i := range 2 * keys {
		f.log.add([]byte{byte(i % keys)}, 0)
		f.log.records[i].Value = make([]byte, pageReadBytesMax/keys*2)
	}
	for range keys {
		f.step(func(q *Queue) { acquire(q) })
	}
	f.step(func(q *Queue) { q.EndLocks(func(Member) bool { return true }, Return) })
	require.Equal(t, map[State]int64{Ready: keys}, f.selectAll(Selection{Action: cancelAll, State: Ready}, nil))
	require.EqualValues(t, keys, f.lag())
}

func TestSelectionFindsRecordThatHasMoved(t *testing.T) {
	f := newFixture(t, pageRecordsMax+10)
	f.step(func(q *Queue) { acquire(q) }) // up to MaxLocks
	f.step(func(q *Queue) {
		f.log.records[99].Key = []byte("k")
		q.config.MaxLocks = pageRecordsMax
		q.Acquire(nil, Request{Member: worker, MaxRecords: pageRecordsMax})
	})
	f.log.records[pageRecordsMax-1].Key = []byte("k")
	moved := false
	changed := f.selectAll(Selection{Action: cancelAll, Key: []byte("k")}, func(Selected) {
		if !moved { // the lists have been visited, and some of the locks
			moved = true
			f.step(func(q *Queue) {
				require.NoError(t, q.Acknowledge(worker, Ack{First: pageRecordsMax - 1, Last: pageRecordsMax - 1, Type: ReleaseAfter, DelayMillis: 5}))
			})
		}
	})
	require.Equal(t, map[State]int64{InFlight: 1, Retrying: 1}, changed)
}
