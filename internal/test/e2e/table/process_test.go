package table

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// TestProcessTables counts words. Each record reads and writes a row in the same commit as its
// offset, while another writer changes the same rows.
func TestProcessTables(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "words", leat.TopicConfig{Partitions: 2})
	table := mustTable(t, l, "counts", 2)
	const records = 60
	p, err := l.NewProducer()
	require.NoError(t, err)
	for i := range records {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "words", Key: []byte{byte(i)}, Value: strconv.AppendInt(nil, int64(i%3), 10)})
		require.NoError(t, err)
	}
	ctx, cancel := context.WithCancel(fixture.Context(t))
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		for range 20 {
			if err := l.Update(t.Context(), func(tx *leat.Tx) error { return count(tx, table, []byte("0")) }); err != nil {
				t.Error(err)
			}
		}
	})
	wg.Go(func() {
		defer cancel()
		counts := make(map[string]string)
		for r, err := range fixture.ChangedRows(ctx, table, leat.KeyRange{}) {
			if err != nil {
				t.Error(err)
			}
			counts[string(r.Key)] = string(r.Value)
			if maps.Equal(counts, map[string]string{"0": "40", "1": "20", "2": "20"}) {
				return
			}
		}
	})
	require.ErrorIs(t, l.Process(ctx, "g", []string{"words"}, func(tx *leat.Tx, r leat.Record) error { return count(tx, table, r.Value) }), context.Canceled)
	wg.Wait()
	require.Equal(t, []string{"0=40", "1=20", "2=20"}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
}

// count increments the number stored in a row.
func count(tx *leat.Tx, table *leat.Table, key []byte) error {
	v, ok, err := tx.Get(table, key)
	n := 0
	if err == nil && ok {
		n, err = strconv.Atoi(string(v))
	}
	return errors.Join(err, tx.Put(table, key, strconv.AppendInt(nil, int64(n+1), 10)))
}

// Records that read rows share a commit, and each sees the writes of earlier ones. A failure to
// store one record does not change the result of any.
func TestProcessBatchesCommits(t *testing.T) {
	const records = 50
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		fn       func(l *leat.Log, tx *leat.Tx, table *leat.Table, call int) error
		max      int // max.message.bytes of topic "out"
		commits  int // at most
		calls    int // at least
		want     int
		failures int
	}{
		"alone": {commits: 1, calls: records, want: records},
		"row changed": {commits: records + 1, calls: records + 20, want: records + 1, fn: func(l *leat.Log, tx *leat.Tx, table *leat.Table, call int) error {
			if call != 20 {
				return nil
			}
			return l.Update(context.Background(), func(tx *leat.Tx) error { return count(tx, table, []byte("n")) })
		}},
		"error": {commits: 3, calls: records + 1, want: records, failures: 2, fn: func(_ *leat.Log, _ *leat.Tx, _ *leat.Table, call int) error {
			if call == 20 || call == 21 { // the function is rerun before its error is returned
				return failure
			}
			return nil
		}},
		"too large": {commits: records, calls: records + 1, want: records, max: 1000, fn: func(_ *leat.Log, tx *leat.Tx, _ *leat.Table, _ int) error {
			return tx.Produce(leat.Record{Topic: "out", Value: make([]byte, 300)})
		}},
		"error unsaid": {commits: records, calls: records + 1, want: records, max: 1000, fn: func(_ *leat.Log, tx *leat.Tx, _ *leat.Table, _ int) error {
			_ = tx.Produce(leat.Record{Topic: "out", Value: make([]byte, 300)})
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // the fake clock keeps roundTime from expiring
				l := fixture.Open(t, leat.Config{})
				fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
				fixture.CreateTopic(t, l, "out", leat.TopicConfig{MaxMessageBytes: c.max})
				table := mustTable(t, l, "t", 1)
				fixture.Produce(t, l, "in", 0, numbers(records)...)
				calls, failures := 0, 0
				for {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
						calls++
						if err := count(tx, table, []byte("n")); err != nil {
							return err
						}
						if c.fn == nil {
							return nil
						}
						return c.fn(l, tx, table, calls)
					})
					cancel()
					if errors.Is(err, context.DeadlineExceeded) {
						break // nothing is left
					}
					require.ErrorIs(t, err, failure)
					failures++
				}
				require.Equal(t, []string{"n=" + strconv.Itoa(c.want)}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
				if c.max > 0 {
					require.Len(t, stored(t, l, "out"), records)
				}
				require.Equal(t, c.failures > 0, failures > 0)
				require.GreaterOrEqual(t, calls, c.calls)
				require.LessOrEqual(t, int(l.Metrics().Groups.CommittedOffsets), c.commits)
			})
		})
	}
}

// This test counts records in rows with several Process calls, concurrent writers, removed members
// and power losses. Each record must count once.
func TestProcessTablesSurvivePowerLoss(t *testing.T) {
	const records = 150
	disk := faultdisk.NewMem()
	l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 4})
	fixture.CreateTopic(t, l, "out", leat.TopicConfig{Partitions: 2})
	table := mustTable(t, l, "counts", 2)
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), numbered("in", records)...)
	require.NoError(t, err)
	rnd := rand.New(rand.NewPCG(11, 7))
	crashes, thrown := 0, 0
	sum := func() (n int) {
		for r, err := range table.Scan(t.Context(), leat.KeyRange{}) {
			require.NoError(t, err)
			v, err := strconv.Atoi(string(r.Value))
			require.NoError(t, err)
			n += v
		}
		return n
	}
	for done := 0; done < records; done = len(stored(t, l, "out")) {
		ctx, cancel := context.WithCancel(fixture.Context(t))
		var calls atomic.Int64
		enough := make(chan struct{})
		at := 1 + rnd.Int64N(min(60, int64(records-done)))
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
					switch n := calls.Add(1); {
					case n == at:
						close(enough)
					case n > at: // power is lost now
						<-ctx.Done()
						return ctx.Err()
					}
					return errors.Join(tx.Produce(leat.Record{Topic: "out", Key: r.Key, Value: r.Value}), count(tx, table, r.Value[:1]))
				})
				if !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			})
		}
		<-enough
		if thrown == 0 || rnd.IntN(2) == 0 {
			fixture.RemoveAnyMember(t, l, "g")
			thrown++
		}
		crashed := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rnd.IntN(3)], RNG: rnd})
		cancel()
		wg.Wait()
		if crashes == 0 || rnd.IntN(3) > 0 {
			require.NoError(t, l.Close())
			disk = crashed
			l, err = leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
			require.NoError(t, err)
			table, err = l.Table(t.Context(), "counts")
			require.NoError(t, err)
			crashes++
		}
		require.Equal(t, len(stored(t, l, "out")), sum())
	}
	require.Equal(t, numbers(records), stored(t, l, "out"))
	require.Equal(t, records, sum())
	require.NoError(t, l.Close())
	t.Logf("%d losses of power, %d members thrown out", crashes, thrown)
	require.Positive(t, crashes*thrown)
}

// While a round commits, the function runs for the next records and sees that round's writes and
// deletes. This holds with or without concurrent writers, and for both row and range reads, so
// every record counts once and in order.
func TestProcessRounds(t *testing.T) {
	const records = 60
	for name, c := range map[string]struct {
		changed []int // calls during which another writer changes the row
		ranges  bool
	}{
		"alone":          {},
		"others":         {changed: []int{10, 13, 14, 40, 70}},
		"ranges":         {ranges: true},
		"ranges, others": {ranges: true, changed: []int{10, 40}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := fixture.Open(t, leat.Config{})
				fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
				fixture.CreateTopic(t, l, "out", leat.TopicConfig{})
				table := mustTable(t, l, "t", 1)
				fixture.Produce(t, l, "in", 0, numbers(records)...)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				calls, changes := 0, 0
				err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
					if calls++; slices.Contains(c.changed, calls) {
						if err := l.Update(t.Context(), func(tx *leat.Tx) error { return count(tx, table, []byte("n")) }); err != nil {
							return err
						}
						changes++
					}
					if c.ranges {
						for _, err := range tx.Scan(table, leat.KeyRange{From: []byte("n")}) {
							if err != nil {
								return err
							}
						}
					}
					// This row exists for every second record.
					_, odd, err := tx.Get(table, []byte("odd"))
					if err == nil && odd {
						err = tx.Delete(table, []byte("odd"))
					} else if err == nil {
						err = tx.Put(table, []byte("odd"), nil)
					}
					n, _, e := tx.Get(table, []byte("n"))
					time.Sleep(roundTime / 5)
					return errors.Join(err, e, count(tx, table, []byte("n")), tx.Produce(leat.Record{Topic: "out", Value: n}))
				})
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, len(c.changed), changes)
				if changes == 0 && !c.ranges {
					require.Equal(t, records, calls)
				}
				require.Equal(t, []string{"n=" + strconv.Itoa(records+changes)}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
				out := stored(t, l, "out")
				require.Len(t, out, records)
				require.Len(t, slices.Compact(out), records, "none saw the same number as another")
				require.Greater(t, int(l.Metrics().Groups.CommittedOffsets), 5, "some rounds")
			})
		})
	}
}
