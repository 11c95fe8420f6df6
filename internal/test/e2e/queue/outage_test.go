package queue

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// The function writes to another Log, whose outage does not end.
func TestFreeAttemptsBackOff(t *testing.T) {
	for name, run := range map[string]func(x *queueTest, ctx context.Context, call func() error) error{
		"Work": func(x *queueTest, ctx context.Context, call func() error) error {
			return x.l.Work(ctx, "q", []string{"t"}, func(context.Context, *leat.Job) error { return call() })
		},
		"Finish": func(x *queueTest, ctx context.Context, call func() error) error {
			for w := x.worker("q", "t"); ; {
				jobs, err := w.Take(ctx, 1)
				if err != nil {
					return err
				}
				require.NoError(x, w.Finish(x.ctx, call(), jobs...))
			}
		},
		"Process": func(x *queueTest, ctx context.Context, call func() error) error {
			return x.l.Process(ctx, "p", []string{"t"}, func(*leat.Tx, leat.Record) error { return call() }, leat.WithRetry(leat.RetryConfig{}))
		},
	} {
		for _, outage := range []error{leat.ErrUnavailable, leat.ErrDiskFull} {
			t.Run(fmt.Sprint(name, "/", outage), func(t *testing.T) {
				inQueueTest(t, func(c *leat.QueueConfig) { c.MaxAttempts = 2 }, func(x *queueTest) {
					x.produce(jobRecord("mail"))
					ctx, cancel := context.WithTimeout(x.ctx, 20*time.Minute)
					defer cancel()
					var calls atomic.Int64
					require.ErrorIs(x, run(x, ctx, func() error {
						calls.Add(1)
						return fmt.Errorf("recording the mail: %w", outage)
					}), context.DeadlineExceeded)
					require.InDelta(x, 45, calls.Load(), 10, "about one call in 30 s")
				})
			})
		}
	}
}

func TestLaterOutageStartsWithShortDelay(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		for range 2 {
			x.produce(jobRecord("a"), jobRecord("b"))
			jobs := x.take(w, "a", "b")
			for _, delay := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second} {
				failed := time.Now()
				require.NoError(x, w.Finish(x.ctx, leat.ErrUnavailable, jobs...))
				jobs = x.take(w, "a", "b")
				require.InDelta(x, delay, time.Since(failed), float64(100*time.Millisecond))
			}
			require.NoError(x, w.Finish(x.ctx, nil, jobs...))
			time.Sleep(10 * time.Minute)
		}
	})
}
