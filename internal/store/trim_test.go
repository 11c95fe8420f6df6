package store

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/testenv"
)

// Range deletions slow down every iterator until they are flushed, so a trim uses them only for
// many batches.
func TestTrimLeavesNoRangeForFewBatches(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	for _, tt := range []struct{ batches, ranges, points int }{{0, 0, 0}, {3, 0, 6}, {trimKeysMax, 0, 2 * trimKeysMax}, {trimKeysMax + 1, 2, 0}} {
		below := make([]base.Offset, tt.batches)
		for i := range below {
			below[i] = base.Offset(i)
		}
		b := s.KV().NewBatch()
		require.NoError(t, p.removeBatches(b, below, base.Offset(tt.batches)))
		ranges, points := 0, 0
		for r := b.Reader(); len(r) > 0; {
			kind, _, _, ok, err := r.Next()
			require.NoError(t, err)
			require.True(t, ok)
			switch kind {
			case pebble.InternalKeyKindRangeDelete:
				ranges++
			case pebble.InternalKeyKindDelete:
				points++
			default:
				t.Errorf("an operation of kind %v", kind)
			}
		}
		require.Equal(t, []int{tt.ranges, tt.points}, []int{ranges, points}, "%d batches", tt.batches)
		require.NoError(t, b.Close())
	}
	require.NoError(t, s.Close())
}

// countByScan is the oracle of trimCount.addStored. It reads every entry.
func countByScan(t *testing.T, p *Partition, to base.Offset, firstLogged base.RaftIndex) trimCount {
	x := trimCount{to: to, cut: to, firstLogged: firstLogged}
	require.NoError(t, p.scanIndex(0, to, func(at base.Offset, e *layout.IndexEntry) bool {
		if e.LastOffset(at) >= to {
			x.cut = at
			return false
		}
		e.ImplyPosition(at)
		x.bytes, x.records, x.position = x.bytes+uint64(e.Size), x.records+uint64(e.Records), e.Position
		if e.Position >= firstLogged {
			x.logged += uint64(e.Size)
		}
		x.first = append(x.first, at)
		return true
	}))
	x.first = x.first[:min(len(x.first), trimKeysMax+1)]
	return x
}

// offsetForSizeByScan is the oracle of OffsetForSize.
func offsetForSizeByScan(t *testing.T, p *Partition, limit int64) base.Offset {
	to, over := p.LogStart(), p.SizeBytes()-limit
	require.NoError(t, p.scanIndex(0, p.HighWatermark(), func(at base.Offset, e *layout.IndexEntry) bool {
		if over -= int64(e.Size); over >= 0 {
			to = max(to, e.LastOffset(at)+1)
		}
		return over > 0
	}))
	return to
}

// appendMany appends n batches of one to three records to a replicated partition, in one Apply.
func (r *replica) appendMany(p base.PartitionID, n int, then func(a *Apply)) {
	batches := []*storetype.Append{sealed(r.t, -1, -1, -1, 1, "a"), sealed(r.t, -1, -1, -1, 1, "b", "cc"), sealed(r.t, -1, -1, -1, 1, "d", "e", "f")}
	entries := make([]LogEntry, n)
	for i := range entries {
		r.last++
		entries[i] = LogEntry{Index: r.last, Head: []byte("h"), Partition: p, Payload: batches[i%3].Batch}
	}
	saveLog(r.t, r.s, LogUpdate{Shard: r.id, Replica: 1, Entries: entries})
	r.apply(func(a *Apply) {
		for i := range entries {
			_, _, err := a.Append(r.command(p, entries[i].Index, batches[i%3]))
			require.NoError(r.t, err)
		}
		then(a)
	})
}

func TestTrimByTotalsMatchesScan(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	r.create(7)
	r.appendMany(7, 1500, func(*Apply) {})
	p := r.partition(7)
	rng := rand.New(rand.NewPCG(uint64(testenv.Seed()), 0))
	for _, start := range []base.Offset{0, 602} { // the second is inside a batch
		r.trim(7, start)
		// The count switches to the totals at about 512 offsets.
		for _, n := range []base.Offset{1, 510, 511, 512, 513, 514, 515, 516, 517, 518, 519, 1000, 1001, 1004, 3000} {
			to := min(start+n, p.HighWatermark())
			first := base.RaftIndex(rng.IntN(1600))
			x := trimCount{to: to, cut: to, firstLogged: first}
			require.NoError(t, x.addStored(p, &p.app.PartitionState, start))
			require.Equal(t, countByScan(t, p, to, first), x)
			limit := rng.Int64N(p.SizeBytes())
			for _, limit := range []int64{0, limit, p.SizeBytes() - int64(x.bytes)} {
				got, err := p.OffsetForSize(limit)
				require.NoError(t, err)
				require.Equal(t, offsetForSizeByScan(t, p, limit), got, "limit %d", limit)
			}
		}
	}
	// Two trims in one Apply, of which the second reaches the batches of that Apply.
	r.appendMany(7, 30, func(a *Apply) {
		for _, to := range []base.Offset{1502, 3020} {
			_, err := a.Trim(7, to)
			require.NoError(t, err)
		}
	})
	require.NoError(t, p.valid())
}

func TestTrimReadsFewIndexEntries(t *testing.T) {
	for _, n := range []int{600, testenv.Size(6000, 300_000)} {
		s := openMem(t, db.NewMemFS())
		r := newReplica(t, s, 16)
		r.create(7)
		r.appendMany(7, n, func(*Apply) {})
		p := r.partition(7)
		to, err := p.OffsetForSize(1000)
		require.NoError(t, err)
		require.Less(t, s.counters.indexEntriesRead.Swap(0), int64(30), "%d batches", n)
		r.trim(7, to)
		require.InDelta(t, trimKeysMax, s.counters.indexEntriesRead.Load(), 30, "%d batches", n)
		require.NoError(t, p.valid())
	}
}

func TestTrimInStepsBoundsEachApply(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	r.create(7)
	r.appendMany(7, 600, func(*Apply) {}) // three batches take six offsets
	p := r.partition(7)
	const entriesMax = 90
	var steps []base.Offset
	var readMax int64
	trim := func(to base.Offset) (base.Offset, error) {
		steps, readMax = nil, 0
		return p.TrimInSteps(to, entriesMax, func(to base.Offset) (logStart base.Offset, err error) {
			r.save(0, nil)
			s.counters.indexEntriesRead.Store(0)
			r.apply(func(a *Apply) { logStart, err = a.Trim(7, to) })
			steps, readMax = append(steps, to), max(readMax, s.counters.indexEntriesRead.Load())
			return logStart, err
		})
	}
	_, err := trim(600)
	require.NoError(t, err)
	require.Equal(t, []base.Offset{600}, steps, "the totals are valid")

	require.NoError(t, p.change(func(_ *kv.Batch, st *layout.PartitionState) error { st.CompactedTo = 1200; return nil }, nil))
	_, err = trim(1201)
	require.ErrorAs(t, err, new(*storetype.OffsetOutOfRangeError))
	require.Equal(t, base.Offset(600), p.LogStart())

	logStart, err := trim(1100)
	require.NoError(t, err)
	require.Equal(t, base.Offset(1100), logStart)
	require.Equal(t, []base.Offset{780, 960, 1100}, steps)
	require.InDelta(t, entriesMax, readMax, 2)
	require.NoError(t, p.valid())

	calls := 0
	_, err = p.TrimInSteps(1200, 1, func(base.Offset) (base.Offset, error) { calls++; return 0, storetype.ErrClosed })
	require.ErrorIs(t, err, storetype.ErrClosed)
	require.Equal(t, 1, calls)
}

// TestTrimAfterIncompleteCompaction checks that a trim counts a rewritten batch with its new size,
// although the compaction has not advanced the compacted offset.
func TestTrimAfterIncompleteCompaction(t *testing.T) {
	for _, value := range []string{"", strings.Repeat("grown", 10)} {
		s, p := openPartition(t, db.Options{})
		all := make([]*storetype.Append, 2*trimKeysMax)
		for i := range all {
			all[i] = sealed(t, -1, -1, -1, 1, "value")
			all[i].Partition = p
		}
		require.NoError(t, s.Append(all, storetype.AppendHooks{}))
		const at = trimKeysMax + 10
		batch := sealed(t, -1, -1, -1, 1, value).Batch
		recordbatch.SetBaseOffset(batch, at)
		recordbatch.SetLeaderEpoch(batch, 0)
		var e layout.IndexEntry
		require.NoError(t, p.scanIndex(at, at+1, func(_ base.Offset, x *layout.IndexEntry) bool { e = *x; return false }))
		require.NoError(t, p.change(func(b *kv.Batch, st *layout.PartitionState) error {
			st.RecordRewrite(int64(e.Size)-int64(len(batch)), 0)
			e.Size = int32(len(batch))
			return errors.Join(b.Set(keys.Entry(keys.KindData, p.id, at), batch), p.setIndex(b, at, &e))
		}, nil))
		appendTo(t, p, sealed(t, -1, -1, -1, 1, "later"))
		require.NoError(t, p.TrimTo(at+10))
		require.NoError(t, p.valid())
		require.NoError(t, s.Close())
	}
}

// BenchmarkTrimOfManyPartitions trims 10,000 partitions in sequence, as retention does. The last
// trim should be no slower than the first.
func BenchmarkTrimOfManyPartitions(b *testing.B) {
	const n = 10_000
	for b.Loop() {
		b.StopTimer()
		s, err := Open(db.Options{Dir: "/leat", FS: db.NewMemFS()})
		require.NoError(b, err)
		all := make([]*storetype.Append, n)
		for i := range all {
			p, err := s.Partition(base.PartitionID(i + 1))
			require.NoError(b, err)
			all[i] = sealed(b, -1, -1, -1, 1000, "a")
			all[i].Partition = p
		}
		require.NoError(b, s.Append(all, storetype.AppendHooks{}))
		b.StartTimer()
		for _, a := range all {
			require.NoError(b, PartitionOf(a.Partition).TrimTo(1))
		}
		b.StopTimer()
		require.NoError(b, s.Close())
		b.StartTimer()
	}
}

func TestTrimExpiresIdleProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := openPartition(t, db.Options{})
		appendTo(t, p, sealed(t, 1, 0, 0, 1, "idle"))
		time.Sleep(25 * time.Hour)
		appendTo(t, p, sealed(t, 2, 0, 0, 1, "active"))
		require.NoError(t, p.TrimTo(2))
		s, p = reopen(t, s, p.id)
		require.Len(t, p.app.producers.States(), 1)
		require.Equal(t, int64(2), p.app.producers.States()[0].ID)
		require.NoError(t, s.Close())
	})
}
