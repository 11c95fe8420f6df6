package queue

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// leader keeps its share partition loaded.
type leader struct {
	*fixture
	q      *Queue
	config Config
}

func newLeader(t *testing.T, ordered bool) *leader {
	l := &leader{fixture: newFixture(t, 0), config: Config{DeliveryLimit: 20, MaxLocks: 100, LockMillis: 1000, OrderByKey: ordered}}
	var err error
	l.q, err = Load(l.storage, &l.log, l.config, l.now)
	require.NoError(t, err)
	return l
}

// serve runs a step, a millisecond after the last, that acquires up to n records and gives each an outcome.
func (l *leader) serve(n int, outcome func(base.Offset) Ack) (got []base.Offset) {
	l.now.Wall++
	l.q.Begin(l.config, l.now)
	for _, d := range l.q.Acquire(nil, Request{Member: worker, MaxRecords: n}) {
		a := outcome(d.Offset)
		a.First, a.Last = d.Offset, d.Offset
		require.NoError(l.t, l.q.Acknowledge(worker, a))
		got = append(got, d.Offset)
	}
	w, _, err := l.q.End()
	require.NoError(l.t, err)
	l.storage.apply(w)
	return got
}

func TestAcquireStarvesNoSource(t *testing.T) {
	const repeating = 40
	for _, ordered := range []bool{false, true} {
		for _, n := range []int{1, 2, 7} {
			t.Run(fmt.Sprintf("ordered=%t/records=%d", ordered, n), func(t *testing.T) {
				l := newLeader(t, ordered)
				for i := range repeating {
					l.log.add(fmt.Append(nil, i), 0)
				}
				// Half of the first records are always available, and the others always due. The log never runs dry.
				var served [sources]int
				for step := range 600 {
					if step == 300 {
						served = [sources]int{}
					}
					for range n {
						l.log.add(nil, 0)
					}
					require.Len(t, l.serve(n, func(o base.Offset) Ack {
						if o >= repeating {
							served[unreadSource]++
							return Ack{Type: Accept}
						}
						served[o%2]++
						return Ack{Type: Return, DelayMillis: int64(o % 2)}
					}), n)
				}
				for source, count := range served {
					require.Greater(t, count, 300*n/5, "source %d of %v", source, served)
				}
			})
		}
	}
}

func TestDueRecordPrecedesLaterRecordOfItsKey(t *testing.T) {
	l := newLeader(t, true)
	accept := func(base.Offset) Ack { return Ack{Type: Accept} }
	for i := range 5 {
		l.log.add(fmt.Append(nil, i), 10)
	}
	require.Empty(t, l.serve(1, accept))
	l.now.Wall = 20
	l.log.add([]byte("4"), 0)
	var got []base.Offset
	for range 6 {
		got = append(got, l.serve(1, accept)...)
	}
	require.Equal(t, []base.Offset{0, 1, 2, 3, 4, 5}, got)
}
