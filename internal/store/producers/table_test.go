package producers

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/testenv"
)

// scanningProducers evicts and expires producers as earlier versions do, by scanning all of them.
// Replicas that run different versions must keep the same producers.
type scanningProducers struct {
	last map[int64]int64 // time of the last activity
	open map[int64]bool

	evictions int64
}

func (m *scanningProducers) evictIfFull() {
	if len(m.last)-len(m.open) < maxProducers {
		return
	}
	victim, oldest := int64(-1), int64(0)
	for id, at := range m.last {
		if (victim < 0 || at < oldest || at == oldest && id < victim) && !m.open[id] {
			victim, oldest = id, at
		}
	}
	delete(m.last, victim)
	m.evictions++
}

func (m *scanningProducers) track(id int64, kind layout.TxnKind, now int64) {
	if _, known := m.last[id]; !known || kind.IsMarker() && m.open[id] {
		m.evictIfFull()
	}
	m.last[id] = now
	if kind.IsMarker() {
		delete(m.open, id)
	} else if kind != layout.TxnNone {
		m.open[id] = true
	}
}

func (m *scanningProducers) expire(id, before int64) {
	if at, ok := m.last[id]; ok && at < before && !m.open[id] {
		delete(m.last, id)
	}
}

func TestProducerEvictionMatchesEarlierVersions(t *testing.T) {
	testenv.Sequential(t)
	rng := rand.New(rand.NewPCG(uint64(testenv.Seed()), 0))
	table, model := new(Table), scanningProducers{last: make(map[int64]int64), open: make(map[int64]bool)}
	var at base.Offset
	track := func(id int64, kind layout.TxnKind, now int64) {
		e := layout.IndexEntry{ProducerID: id, ProducerEpoch: int16(rng.IntN(2)), BaseSequence: -1, Txn: kind}
		if kind == layout.TxnNone || kind == layout.TxnData {
			e.BaseSequence = 0
		}
		at++
		table.Track(at, &e, now)
		model.track(id, kind, now)
	}
	for _, id := range rng.Perm(maxProducers) {
		track(int64(id), layout.TxnNone, int64(id/100+rng.IntN(2))) // with many ties
	}
	steps := int64(testenv.Size(2000, 50_000))
	for step := range steps {
		// The lowest IDs are about to be evicted, and the clock sometimes goes back.
		id, now := step/4+rng.Int64N(100), 100+step/10
		if rng.IntN(4) == 0 {
			now = rng.Int64N(now)
		}
		switch x := rng.IntN(100); {
		case x < 25:
			track(maxProducers+step, layout.TxnNone, now)
		case x < 35:
			track(maxProducers+step, layout.TxnKind(rng.IntN(5)), now)
		case x < 95:
			track(id, layout.TxnKind(rng.IntN(5)), now)
		default:
			table.ForgetExpired(id, now+ReplicatedExpiration.Milliseconds())
			model.expire(id, now)
		}
		if step == steps*3/4 {
			table.Expire(7)
			for id := range model.last {
				model.expire(id, 7)
			}
		}
		require.Equal(t, len(model.last), len(table.entries), "step %d", step)
		if step%(steps/8) != steps/8-1 {
			continue
		}
		for id, at := range model.last {
			if e := table.entries[id]; e == nil || e.lastTimestamp != at {
				t.Fatalf("step %d: producer %d is %+v, want time %d", step, id, e, at)
			}
		}
		require.NoError(t, table.Validate())
		snapshot := table.Encode(at + 1)
		table = new(Table)
		_, err := table.Decode(snapshot)
		require.NoError(t, err)
	}
	require.Greater(t, model.evictions, steps/20)
}

// BenchmarkNewProducer appends for a new producer ID each time, so that most appends evict one.
func BenchmarkNewProducer(b *testing.B) {
	var table Table
	for id := int64(0); b.Loop(); id++ {
		table.record(id, 0, 0, 1, base.Offset(id), id)
	}
}

func TestProducerTableIsBounded(t *testing.T) {
	var p Table
	for i := range int64(maxProducers + 100) {
		p.record(i, 0, 0, 1, base.Offset(i), i/2)
	}
	require.NoError(t, p.Validate())
	require.Len(t, p.entries, maxProducers)
	require.NotContains(t, p.entries, int64(99), "the longest-idle producer is evicted")
	require.Contains(t, p.entries, int64(100))
	p.Expire(math.MaxInt64)
	require.Empty(t, p.entries)
}

// TestOpenTransactionsAreNotEvicted checks that neither expiry nor the producer limit evicts a
// producer with an open transaction.
func TestOpenTransactionsAreNotEvicted(t *testing.T) {
	var p Table
	enter := func(id int64, kind layout.TxnKind, at base.Offset, now int64) {
		seq := int32(recordbatch.NoSequence)
		if !kind.IsMarker() {
			seq = 0
		}
		p.Track(at, &layout.IndexEntry{ProducerID: id, BaseSequence: seq, Txn: kind}, now)
	}
	enter(1, layout.TxnData, 0, 1)
	enter(2, layout.TxnData, 1, 1)
	enter(2, layout.TxnCommit, 2, 1)
	for i := range int64(maxProducers + 1) {
		enter(10+i, layout.TxnNone, 3+base.Offset(i), 2+i)
	}
	require.NoError(t, p.Validate())
	require.Contains(t, p.entries, int64(1))
	require.NotContains(t, p.entries, int64(2))
	var again Table
	_, err := again.Decode(p.Encode(7))
	require.NoError(t, err, "one more than the bound")
	enter(1, layout.TxnAbort, 20_000, 20_000)
	require.NoError(t, p.Validate())
	enter(2, layout.TxnData, 20_001, 20_000)
	p.Expire(1 << 60)
	require.NoError(t, p.Validate())
	require.Len(t, p.entries, 1)
	require.Contains(t, p.entries, int64(2))
}
