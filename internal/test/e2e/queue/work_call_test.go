package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// logLines collects the lines of a logger.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(p))
	return len(p), nil
}

func (l *logLines) with(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.lines), func(line string) bool { return !strings.Contains(line, text) })
}

// captureLog restarts the Log with a logger.
func (x *queueTest) captureLog() *logLines {
	logged := new(logLines)
	x.change = func(c *leat.Config) { c.Logger = slog.New(slog.NewTextHandler(logged, nil)) }
	x.restart()
	return logged
}

func TestWorkReplacesOverdueCalls(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.BackoffMax = time.Second }, func(x *queueTest) {
		logged, release := x.captureLog(), make(chan struct{})
		x.produce(jobRecord("hangs"), jobRecord("hangs once"))
		var healthy, most atomic.Int32
		stop := x.work(func(_ context.Context, j *leat.Job) error {
			if v := string(j.Value); v == "hangs" || v == "hangs once" && j.Attempt == 1 {
				<-release
				return nil
			}
			most.Store(max(most.Load(), healthy.Add(1)))
			time.Sleep(time.Second)
			healthy.Add(-1)
			return nil
		}, leat.WithWorkers(1), leat.WithJobTimeout(time.Minute))
		time.Sleep(10 * time.Minute)
		require.Zero(x, x.counts())
		m, own := fixture.Server(x.l).Metrics().Queues, x.l.Metrics().Queues
		m.TimedOut, m.Overdue = own.TimedOut, own.Overdue
		require.Equal(x, leat.QueueMetrics{Acknowledged: 1, Failed: 21, Dead: 1, TimedOut: 4, Overdue: 4}, m)
		require.EqualValues(x, 1, x.end("dlq.q"))
		require.Len(x, logged.with(`still running" group=q topic=t partition=0 offset=0`), canceledPerJobMax)

		close(release)
		synctest.Wait()
		require.Zero(x, x.l.Metrics().Queues.Overdue)
		x.produce(slices.Repeat([]leat.Record{jobRecord("healthy")}, 5)...)
		time.Sleep(time.Minute)
		require.Zero(x, x.counts())
		require.EqualValues(x, 1, most.Load(), "the replaced goroutines have exited")
		stop()
	})
}

func TestWorkLimitsReplacedCalls(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		logged, release := x.captureLog(), make(chan struct{})
		x.produce(slices.Repeat([]leat.Record{jobRecord("hangs")}, 2*replacedCallsMax)...)
		stop := x.work(func(context.Context, *leat.Job) error { <-release; return nil }, leat.WithWorkers(500), leat.WithJobTimeout(time.Minute))
		time.Sleep(10 * time.Minute)
		require.EqualValues(x, replacedCallsMax+500, x.l.Metrics().Queues.Overdue)
		require.NotEmpty(x, logged.with("running fewer jobs"))
		close(release)
		stop()
	})
}

func TestWorkContextEndsAfterAck(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		causes := make(chan error, 1)
		stop := x.work(func(ctx context.Context, j *leat.Job) error {
			err := x.l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(j) })
			<-ctx.Done()
			causes <- errors.Join(err, context.Cause(ctx))
			return ctx.Err()
		}, leat.WithJobTimeout(time.Minute))
		x.produce(jobRecord("times out"))
		require.ErrorIs(x, <-causes, context.DeadlineExceeded)
		x.produce(jobRecord("is shut down"))
		synctest.Wait()
		stop()
		require.ErrorIs(x, <-causes, leat.ErrClosed)
		require.Zero(x, x.counts())
	})
}

func TestWorkContextHasDeadline(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		seen := make(chan []any, 2)
		defer x.work(func(ctx context.Context, j *leat.Job) error {
			deadline, _ := ctx.Deadline()
			left := time.Until(deadline)
			child, cancel := context.WithCancel(ctx)
			defer cancel()
			if j.Attempt == 1 {
				<-child.Done()
			}
			seen <- []any{left, child.Err(), j.LastError}
			return nil
		}, leat.WithJobTimeout(time.Minute))()
		require.Equal(x, []any{time.Minute, context.DeadlineExceeded, ""}, <-seen)
		require.Equal(x, []any{time.Minute, nil, "leat: job timed out: context deadline exceeded"}, <-seen)
		require.EqualValues(x, 1, x.l.Metrics().Queues.TimedOut)
	})
}

func TestWorkShutdownCostsNoAttempt(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		work, stop := context.WithCancelCause(x.ctx)
		calls := map[string]func(ctx context.Context) error{
			"error":        func(ctx context.Context) error { <-ctx.Done(); return errors.New("interrupted") },
			"RetryAfter":   func(ctx context.Context) error { <-ctx.Done(); return leat.RetryAfter(time.Second, ctx.Err()) },
			"Reject":       func(ctx context.Context) error { <-ctx.Done(); return leat.Reject(ctx.Err()) },
			"panic":        func(ctx context.Context) error { <-ctx.Done(); panic(ctx.Err()) },
			"Goexit":       func(ctx context.Context) error { <-ctx.Done(); runtime.Goexit(); return nil },
			"timeout":      func(context.Context) error { time.Sleep(2 * time.Minute); return nil },
			"Work's error": func(context.Context) error { <-work.Done(); return fmt.Errorf("get: %w", work.Err()) },
			"Work's cause": func(context.Context) error { <-work.Done(); return context.Cause(work) },
			"ErrClosed":    func(context.Context) error { <-work.Done(); return leat.ErrClosed },
			"unrelated":    func(context.Context) error { <-work.Done(); return errors.New("bad address") },
		}
		want, got := make(map[string]int), make(map[string]int)
		for name := range calls {
			x.produce(jobRecord(name))
			want[name] = 1
		}
		want["unrelated"] = 2
		time.AfterFunc(time.Second, func() { stop(errors.New("SIGTERM")) })
		require.Equal(x, context.Canceled, x.l.Work(work, "q", []string{"t"}, func(ctx context.Context, j *leat.Job) error {
			return calls[string(j.Value)](ctx)
		}, leat.WithJobTimeout(time.Minute)))
		require.Zero(x, fixture.Server(x.l).Metrics().Queues.Dead)
		jobs, err := x.worker("q", "t").Take(x.ctx, len(calls))
		require.NoError(x, err)
		for _, j := range jobs {
			got[string(j.Value)] = j.Attempt
		}
		require.Equal(x, want, got)
	})
}

func TestWorkerLogsFailuresAtLimitedRate(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		logged, values := x.captureLog(), slices.Repeat([]string{"a"}, 101)
		x.produce(slices.Repeat([]leat.Record{jobRecord("a")}, len(values))...)
		w := x.worker("q", "t")
		jobs := x.take(w, values...)
		require.NoError(x, w.Finish(x.ctx, leat.Snooze(time.Hour), jobs[100]))
		for _, j := range jobs[:100] {
			require.NoError(x, w.Finish(x.ctx, fmt.Errorf("error %d", j.Offset), j))
			time.Sleep(150 * time.Millisecond)
		}
		require.NoError(x, w.Close())
		lines := logged.with(`"job failed"`)
		require.Len(x, lines, 3)
		for i, want := range []string{`offset=0 attempt=1 err="error 0" count=1`, `offset=1 attempt=1 err="error 1" count=66`, `"error 67" count=33`} {
			require.Contains(x, lines[i], want)
		}
	})
}
