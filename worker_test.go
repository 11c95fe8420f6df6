package leat

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/raftmeta"
)

func TestSuspectsDelayOthersForTheirProbation(t *testing.T) {
	for crashes, want := range map[int]time.Duration{2: 100 * time.Millisecond, 3: 10 * time.Second, 4: 10 * time.Minute} {
		inQueueTest(t, nil, func(x *queueTest) {
			x.produce(jobRecord("a"))
			w := x.worker("q", "t")
			for range 3 { // failures are no reason for suspicion
				require.NoError(x, w.Finish(x.ctx, RetryAfter(0, nil), x.take(w, "a")...))
			}
			for range crashes {
				x.take(x.worker("q", "t", WithJobTimeout(Forever)), "a")
				x.take(x.worker("other", "t"), "a")
				x.crash()
			}
			x.take(x.worker("q", "t", WithJobTimeout(Forever)), "a")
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

// countedConfigs counts the reads of groups' configs.
type countedConfigs struct {
	engine.Configs
	reads atomic.Int64
}

func (c *countedConfigs) Configured(r raftmeta.Resource) map[string]string {
	c.reads.Add(1)
	return c.Configs.Configured(r)
}

func TestStartingQueueWakesNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		synctest.Wait()
		counted := &countedConfigs{Configs: x.l.configs}
		x.l.configs = counted
		var reads []int64
		for i := range 30 {
			counted.reads.Store(0)
			x.takeNothing(x.worker("q"+strconv.Itoa(i), "t"), time.Millisecond)
			reads = append(reads, counted.reads.Load())
		}
		require.Equal(x, reads[1], reads[29])
	})
}

func TestWorkReadsAheadWithinBudget(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		const size = 1 << 20
		large := make([]queue.Delivery, 2)
		large[0].Value, large[1].Value = make([]byte, size), make([]byte, size)
		for queues := 1; queues <= 4; queues++ {
			w, err := x.l.newWorker(x.ctx, strconv.Itoa(queues), []string{"t"}, nil, func(context.Context, *Job) error { return nil })
			require.NoError(x, err)
			w.mu.Lock()
			w.adjustAheadLocked(aheadRecordsMax, large)
			ahead := w.ahead
			w.mu.Unlock()
			require.Equal(x, aheadBytesMax/queues/size, ahead)
		}
	})
}
