package queue

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestSuspectsDelayOthersForTheirProbation(t *testing.T) {
	for crashes, want := range map[int]time.Duration{2: 100 * time.Millisecond, 3: 10 * time.Second, 4: 10 * time.Minute} {
		inQueueTest(t, nil, func(x *queueTest) {
			x.produce(jobRecord("a"))
			w := x.worker("q", "t")
			for range 3 { // failures are no reason for suspicion
				require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(0, nil), x.take(w, "a")...))
			}
			for range crashes {
				x.take(x.worker("q", "t", leat.WithJobTimeout(leat.Forever)), "a")
				x.take(x.worker("other", "t"), "a")
				x.crash()
			}
			x.take(x.worker("q", "t", leat.WithJobTimeout(leat.Forever)), "a")
			start := time.Now()
			x.take(x.worker("other", "t"), "a")
			require.Equal(x, want, time.Since(start), "after %d crashes", crashes)
		})
	}
}

// countedErr counts how often a goroutine checks its context, which Take does whenever it wakes.
type countedErr struct {
	context.Context
	checks *atomic.Int64
}

func (c countedErr) Err() error {
	c.checks.Add(1)
	return c.Context.Err()
}

func TestWorkerWakesOneGoroutineForOneEvent(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		w, results := x.worker("q", "t"), make(chan error, 100)
		var checks atomic.Int64
		var cancel context.CancelFunc
		for range cap(results) {
			ctx, stop := context.WithCancel(x.ctx)
			defer stop()
			cancel = stop
			go func() {
				_, err := w.Take(countedErr{ctx, &checks}, 1)
				results <- err
			}()
		}
		synctest.Wait()
		checks.Store(0)
		cancel()
		require.ErrorIs(x, <-results, context.Canceled)
		x.produce(jobRecord("a"))
		require.NoError(x, <-results)
		synctest.Wait()
		require.EqualValues(x, 2, checks.Load())
	})
}
