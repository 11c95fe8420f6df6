package store

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// future is a timestamp later than any real clock.
const future = int64(250_000_000_000_000)

// spanning returns a batch of two records with an offset gap between them, as after compaction, so
// that few batches span many blocks.
func spanning(t testing.TB, span int32, first, last int64) *storetype.Append {
	t.Helper()
	return toAppend(t, batchtest.New(t, nobody, func(b *recordbatch.Builder) error {
		return errors.Join(
			b.AppendDelta(0, first, []byte("k"), []byte("first"), nil),
			b.AppendDelta(span-1, last, []byte(fmt.Sprint(last%5)), []byte("last"), nil))
	}))
}

// rewriteLegacyTimestamps rewrites the index with the maxima that older versions stored, which
// cover everything ever appended to the partition.
func rewriteLegacyTimestamps(t testing.TB, p *Partition, highest int64) {
	t.Helper()
	require.NoError(t, p.store.commit(&task{wake: make(chan signal, 1), build: func(b *kv.Batch) error {
		return p.scanIndex(0, p.HighWatermark(), func(at base.Offset, e *layout.IndexEntry) bool {
			e.MaxTimestamp = max(highest, e.MaxTimestamp)
			highest = e.MaxTimestamp
			require.NoError(t, p.setIndex(b, at, e))
			p.app.MaxTimestamp = highest
			return true
		})
	}}))
}

// batchTime is the maximum timestamp of one batch, found by reading the whole partition.
type batchTime struct {
	at      base.Offset
	ms      int64
	records bool
}

func batchTimes(t testing.TB, p *Partition) (out []batchTime) {
	t.Helper()
	require.NoError(t, p.scanBatches(p.LogStart(), p.HighWatermark(), func(b storedBatch) (bool, error) {
		x := batchTime{at: b.at, ms: b.header.MaxTimestamp}
		if b.at < p.LogStart() && b.header.NumRecords > 0 {
			x.ms = math.MinInt64
		}
		var it recordbatch.Iterator
		require.NoError(t, it.Reset(b.bytes, nil))
		for it.Next() {
			if it.Record().Offset >= p.LogStart() {
				x.ms, x.records = max(x.ms, it.Record().Timestamp), true
			}
		}
		out = append(out, x)
		return true, it.Err()
	}))
	return out
}

// TestTimestampQueriesMatchStoredBatches runs timestamp queries on a partition with removals and
// future timestamps, and compares the results with a full scan.
func TestTimestampQueriesMatchStoredBatches(t *testing.T) {
	testenv.Sequential(t)
	for seed := range testenv.Size[uint64](3, 30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 8))
			s, p := openPartition(t, db.Options{})
			now, highest := int64(1_000_000), int64(-1)
			check := func() {
				t.Helper()
				require.NoError(t, p.valid())
				there := batchTimes(t, p)
				latest := int64(-1)
				for _, b := range there {
					if b.records {
						latest = max(latest, b.ms)
					}
				}
				require.Equal(t, latest, p.MaxTimestamp())
				for _, ms := range []int64{0, now - r.Int64N(2000), now, latest, latest + 1, future} {
					at, found, err := p.OffsetForTime(0, ms)
					require.NoError(t, err)
					want, ok := base.Offset(0), false
					for _, b := range there {
						if b.records && b.ms >= ms {
							want, ok = b.at, true
							break
						}
					}
					require.Equal(t, ok, found, "time %d", ms)
					require.Equal(t, want, at, "time %d", ms)

					for _, ahead := range []int64{now + 100, math.MaxInt64} {
						end := len(there)
						for i, b := range there {
							if b.ms >= ms && b.ms <= ahead {
								end = i
								break
							}
						}
						for end > 0 && there[end-1].ms > ahead {
							end--
						}
						want := p.HighWatermark()
						if end < len(there) {
							want = max(there[end].at, p.LogStart())
						}
						to, err := p.ExpiredBefore(ms, ahead)
						require.NoError(t, err)
						require.Equal(t, want, to, "time %d, ahead %d: %v", ms, ahead, there)
					}
				}
			}
			for range 60 {
				switch n := r.IntN(20); {
				case n < 14:
					now += r.Int64N(100)
					first, last := now-r.Int64N(300), now-r.Int64N(300)
					if r.IntN(8) == 0 {
						first = future - r.Int64N(3)
					}
					highest = max(highest, first, last)
					appendTo(t, p, spanning(t, 2+r.Int32N(100_000), first, last))
				case n < 17 && p.HighWatermark() > p.LogStart():
					require.NoError(t, p.TrimTo(p.LogStart()+base.Offset(r.Int64N(1+int64(p.HighWatermark()-p.LogStart())/3))))
				case n < 18:
					compact(t, p, CompactOptions{Now: now, MinLag: 1, Ahead: 100})
				case n < 19:
					rewriteLegacyTimestamps(t, p, highest)
				default:
					s, p = reopen(t, s, 1)
				}
				check()
			}
			require.NoError(t, s.Close())
		})
	}
}

// Negative timestamps are handled like any others.
func TestTimesBefore1970(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	for i, ms := range []int64{-5000, -3000, -4000} {
		appendTo(t, p, keyed(t, nobody, ms, keyValue{"a", "1", 0}))
		require.Equal(t, []int64{-5000, -3000, -3000}[i], p.MaxTimestamp())
	}
	at, found, err := p.OffsetForTime(0, -4500)
	require.NoError(t, err)
	require.True(t, found)
	require.Equal(t, base.Offset(1), at)
	for range 2 {
		require.NoError(t, s.Peek([]base.PartitionID{1}, func(_ int, k Peek, err error) {
			require.NoError(t, err)
			require.Equal(t, []int64{-5000, -3000}, []int64{k.OldestTimestamp, k.MaxTimestamp})
		}))
		require.NoError(t, s.Close())
		s, _ = Open(s.opts)
	}
	require.NoError(t, s.Close())
}

// A record with a future timestamp, present or removed, does not block the compaction of earlier
// records.
func TestCompactWithFutureTimestamps(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"a", "1", 0}))
	appendTo(t, p, keyed(t, nobody, future, keyValue{"b", "1", 0}))
	appendTo(t, p, keyed(t, nobody, 20, keyValue{"a", "2", 0}))
	appendTo(t, p, keyed(t, nobody, 30, keyValue{"b", "2", 0}))
	appendTo(t, p, keyed(t, nobody, 980, keyValue{"a", "3", 0}))
	o := CompactOptions{Now: 1000, MinLag: 500_000_000, Ahead: 100_000_000}
	dirty, err := p.Cleanable(o)
	require.NoError(t, err)
	require.Positive(t, dirty.Bytes)
	compact(t, p, o)
	require.Equal(t, []keyValue{{"a", "2", 2}, {"b", "2", 3}, {"a", "3", 4}}, readAll(t, p, 0))
	require.Equal(t, base.Offset(4), p.CompactedTo())
	require.Equal(t, int64(980), p.MaxTimestamp())
	require.NoError(t, s.Close())
}

func TestTimeScanFindsABatchThatIsTrimmedMeanwhile(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	defer func() { require.NoError(t, s.Close()) }()
	for _, ms := range []int64{10, 20} {
		appendTo(t, p, keyed(t, nobody, ms, keyValue{"a", "1", 0}))
	}
	require.NoError(t, p.scanTimes(func(scan *timeScan) error {
		require.True(t, scan.holding(0))
		require.NoError(t, p.TrimTo(1))
		return scan.seekData()
	}))
}
