package table

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestProduceAllSharesRoundTrips(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) {
		rows := openTable(t, l, "rows", 0)
		require.LessOrEqual(t, took(func() { require.NoError(t, rows.Topic().ProduceAll(t.Context(), numberedRows(2000))) }), 10.0)
		require.Equal(t, 2000, counted(t, rows.All().Scan(t.Context()), -1))
	})
}

// work returns the round trips for each of 1,000 jobs, whose handler takes a tenth of one.
func work(t *testing.T, l *leat.Log, workers int, ordered bool) float64 {
	const jobs = 1000
	topic, err := leat.OpenTopic(t.Context(), l, "jobs", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, topic.ProduceAll(t.Context(), func(yield func(string, int) bool) {
		for n := 0; n < jobs && yield("busy", n); n++ {
		}
	}))
	require.NoError(t, l.AlterQueue(t.Context(), "q", func(c *leat.QueueConfig) { c.OrderByKey = ordered }))
	ctx, cancel := context.WithCancel(t.Context())
	var done atomic.Int64
	return took(func() {
		require.ErrorIs(t, l.Work(ctx, "q", []string{"jobs"}, func(context.Context, *leat.Job) error {
			time.Sleep(roundTrip / 10)
			if done.Add(1) == jobs {
				cancel()
			}
			return nil
		}, leat.WithWorkers(workers)), context.Canceled)
	}) / jobs
}

func TestOneWorkerIsKeptBusy(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) { require.Less(t, work(t, l, 1, false), 0.15) })
}

func TestOutcomeAcquiresTheNextJobOfItsKey(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) { require.Less(t, work(t, l, 8, true), 1.2) })
}

// The first job of one key runs for long, while a job of another key arrives.
func TestOrderedQueueStillAsksForOtherKeys(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) {
		topic, err := leat.OpenTopic(t.Context(), l, "jobs", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, l.AlterQueue(t.Context(), "q", func(c *leat.QueueConfig) { c.OrderByKey = true }))
		w, err := l.NewWorker(t.Context(), "q", []string{"jobs"})
		require.NoError(t, err)
		for _, key := range []string{"slow", "other"} {
			require.NoError(t, fixture.OnlyError(topic.Produce(t.Context(), key, 0)))
			require.Less(t, took(func() {
				jobs, err := w.Take(t.Context(), 8)
				require.NoError(t, err)
				require.Equal(t, key, string(jobs[0].Key))
			}), 5.0)
		}
	})
}

func TestMemberOnAnotherNodeLearnsOfARebalance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		require.NoError(t, openTable(t, c.Node(1), "rows", 0).PutAll(t.Context(), numberedRows(100)))
		for _, l := range []*leat.Log{c.Node(1), c.Node(2), c.Node(3), dial(t, c.Node(1)), dial(t, c.Node(2))} { // at most one of each kind has the coordinator
			ctx, cancel := context.WithCancel(t.Context())
			first := fixture.JoinGroup(t, l, "g", []string{"rows"})
			require.NoError(t, fixture.OnlyError(first.Poll(ctx, 1)))
			var polling sync.WaitGroup
			polling.Go(func() {
				for ctx.Err() == nil {
					_, _ = first.Poll(ctx, 100) // it ends with the error of ctx
				}
			})
			time.Sleep(100 * time.Millisecond)
			second := fixture.JoinGroup(t, c.Node(3), "g", []string{"rows"})
			assert.Less(t, took(func() { require.NoError(t, fixture.OnlyError(second.Poll(ctx, 1))) }), 50.0)
			cancel()
			polling.Wait()
			require.NoError(t, first.Close())
			require.NoError(t, second.Close())
			require.NoError(t, fixture.OnlyError(l.ResetGroupOffsets(t.Context(), "g", leat.Earliest, "rows")))
		}
	})
}

func TestEraseWaitsOnlyForAChosenRateLimit(t *testing.T) {
	const size, defaultRate = 8 << 20, 64 << 20
	for _, rate := range []int64{0, defaultRate} {
		synctest.Test(t, func(t *testing.T) {
			l := leattest.New(t, quietNodes, leattest.WithConfig(func(c *leat.Config) { c.CompactionBytesPerSecond = rate }))
			rows, err := leat.OpenTable(t.Context(), l, "rows", leat.IntCodec[int](), leat.BytesCodec(), leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, rows.PutAll(t.Context(), slices.All(slices.Repeat([][]byte{make([]byte, size/128)}, 128))))
			require.NoError(t, rows.Delete(t.Context(), 0))
			began := time.Now()
			require.NoError(t, fixture.OnlyError(l.Erase(t.Context(), nil)))
			require.Equal(t, rate != 0, time.Since(began) >= time.Second*size/defaultRate, time.Since(began))
		})
	}
}

func TestPutAllWaitsOnlyForItsOwnRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, rows, live, dead := withDeadPartitions(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, rows.Put(ctx, dead, 1)) // its record stays in the shared producer
		require.Less(t, took(func() { require.NoError(t, rows.PutAll(t.Context(), maps.All(map[string]int{live: 1}))) }), 10.0)
	})
}
