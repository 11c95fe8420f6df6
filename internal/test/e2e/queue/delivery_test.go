package queue

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue"
)

func TestQueueSlowJobBlocksNoOther(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		const n = 6000
		rs := make([]leat.Record, n)
		for i := range rs {
			rs[i] = jobRecord("v")
		}
		x.produce(rs...)
		var runs [n]atomic.Int32
		stop := x.work(func(ctx context.Context, j *leat.Job) error {
			if runs[j.Offset].Add(1); j.Offset == 0 {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		time.Sleep(2 * time.Minute) // four lock durations
		require.Equal(x, leat.QueueCounts{InFlight: 1}, x.counts())
		stop()
		for i := range runs {
			require.EqualValues(x, 1, runs[i].Load(), "offset %d", i)
		}
		require.Equal(x, 1, x.take(x.worker("q", "t"), "v")[0].Attempt, "the shutdown counts no attempt")
	})
}

func TestQueueOrderByKeyAcrossRetries(t *testing.T) {
	onBothEnginesInSoak(t, func(c *leat.QueueConfig) { c.OrderByKey = true }, func(x *queueTest) {
		var rs []leat.Record
		want := make(map[string][]leat.Offset)
		for i := range 200 {
			key := strconv.Itoa(i % 7)
			rs, want[key] = append(rs, leat.Record{Topic: "t", Key: []byte(key)}), append(want[key], leat.Offset(i))
		}
		x.produce(rs...)
		var mu sync.Mutex
		got := make(map[string][]leat.Offset)
		stop := x.work(func(_ context.Context, j *leat.Job) error {
			if j.Offset%20 == 0 && j.Attempt == 1 {
				return errors.New("failed")
			}
			mu.Lock()
			defer mu.Unlock()
			got[string(j.Key)] = append(got[string(j.Key)], j.Offset)
			return nil
		})
		time.Sleep(time.Minute)
		stop()
		require.Equal(x, want, got)
	})
}

func TestQueueDelaysAndTimeouts(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		x.produce(jobRecord("warm-up")) // a cluster takes time for its first record
		w := x.worker("q", "t", leat.WithJobTimeout(time.Minute))
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "warm-up")...))
		start := time.Now()
		x.produce(jobRecord("late", leat.NotBefore(start.Add(10*time.Minute))), jobRecord("foreign", leat.Header{Key: queue.OnlyGroupHeader, Value: []byte("t/other")}), jobRecord("now"))
		require.NoError(x, w.Finish(x.ctx, leat.Snooze(5*time.Second), x.take(w, "now")...))
		require.Equal(x, leat.QueueCounts{Delayed: 2}, x.counts())
		snoozed := x.take(w, "now")[0]
		require.Equal(x, []any{1, 5 * time.Second}, []any{snoozed.Attempt, time.Since(start)})

		again := x.take(w, "now")[0]
		require.InDelta(x, 66, time.Since(start).Seconds(), 0.3, "the timeout and the first backoff")
		require.Equal(x, []any{2, "leat: job timed out: context deadline exceeded"}, []any{again.Attempt, again.LastError})
		require.ErrorIs(x, w.Finish(x.ctx, nil, snoozed, again), leat.ErrLockLost)

		x.take(w, "late")
		require.Equal(x, 10*time.Minute, time.Since(start).Truncate(2*time.Millisecond), "due times and timers are rounded up")
		require.Equal(x, leat.QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueCloseWaitsForJobs(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		results := make(chan error, 4)
		go func() {
			results <- x.l.Work(x.ctx, "q", []string{"t"}, func(ctx context.Context, j *leat.Job) error {
				results <- x.l.Close()
				time.Sleep(time.Second)
				_, err := x.l.NewWorker(ctx, "q", []string{"t"})
				results <- err
				results <- x.l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(j) })
				return errors.New("ignored")
			})
		}()
		require.ErrorIs(x, <-results, leat.ErrInCallback)
		require.NoError(x, x.l.Close())
		require.ErrorIs(x, <-results, leat.ErrClosed, "a new worker")
		require.NoError(x, <-results)
		require.ErrorIs(x, <-results, leat.ErrClosed)
		x.open()
		require.Equal(x, leat.QueueCounts{}, x.counts())
	})
}

func TestQueueRetriesPanicAndGoexit(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		var seen []string
		stop := x.work(func(_ context.Context, j *leat.Job) error {
			switch seen = append(seen, j.LastError); j.Attempt {
			case 1:
				panic("broken")
			case 2:
				runtime.Goexit()
			}
			return nil
		}, leat.WithWorkers(1))
		time.Sleep(5 * time.Second)
		stop()
		require.Equal(x, []string{"", "panic: broken", "leat: job called runtime.Goexit"}, seen)
		require.Equal(x, leat.QueueCounts{}, x.counts())
	})
}
