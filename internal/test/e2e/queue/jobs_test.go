package queue

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// jobs returns all pages of a listing.
func (x *queueTest) jobs(state leat.JobState) (all []leat.JobInfo) {
	x.Helper()
	x.settle()
	for q, more := (leat.JobQuery{State: state, Limit: 2}), true; more; more = q.Page != "" {
		page, next, err := x.l.Jobs(x.ctx, "q", q)
		require.NoError(x, err)
		require.LessOrEqual(x, len(page), 2)
		all, q.Page = append(all, page...), next
	}
	return all
}

// states returns "value state" for each listed job.
func (x *queueTest) states() (all []string) {
	x.Helper()
	for _, j := range x.jobs("") {
		all = append(all, fmt.Sprint(string(j.Value), " ", j.State))
	}
	return all
}

// inEachState returns a worker, and a job for each state, whose value names it.
func (x *queueTest) inEachState() (*leat.Worker, map[leat.JobState]leat.JobID) {
	running, blocked := jobRecord("in_flight"), jobRecord("blocked")
	running.Key, blocked.Key = []byte("k"), []byte("k")
	x.produce(jobRecord("scheduled", leat.NotBefore(time.Now().Add(time.Hour))), running, blocked, jobRecord("retrying"), jobRecord("dead"))
	w := x.worker("q", "t", leat.WithJobTimeout(leat.Forever))
	taken := x.take(w, "in_flight", "retrying", "dead")
	require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(time.Hour, errors.New("timeout")), taken[1]))
	require.NoError(x, w.Finish(x.ctx, leat.Reject(errors.New("no such user")), taken[2]))
	x.produce(jobRecord("ready"))
	ids := make(map[leat.JobState]leat.JobID)
	for _, j := range x.jobs("") {
		require.EqualValues(x, j.Value, j.State)
		ids[j.State] = j.JobID
	}
	require.Len(x, ids, 6)
	return w, ids
}

func ordered(c *leat.QueueConfig) { c.OrderByKey = true }

func TestJobsAreListedByState(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		x.inEachState()
		began := time.Now()
		time.Sleep(10 * time.Second)
		require.Equal(x, leat.QueueCounts{Ready: 1, InFlight: 1, Delayed: 2, Blocked: 1}, x.counts())
		one := func(state leat.JobState) leat.JobInfo {
			all := x.jobs(state)
			require.Len(x, all, 1)
			return all[0]
		}
		running, retrying, dead := one(leat.JobInFlight), one(leat.JobRetrying), one(leat.JobDead)
		require.WithinDuration(x, began, running.Since, 5*time.Second)
		require.Equal(x, "k", string(running.Key))
		require.WithinDuration(x, began.Add(time.Hour), retrying.NextRun, 5*time.Second)
		require.WithinDuration(x, began.Add(time.Hour), one(leat.JobScheduled).NextRun, 5*time.Second)
		require.Equal(x, []any{1, "timeout", 1, "no such user"}, []any{retrying.Attempts, retrying.LastError, dead.Attempts, dead.LastError})
		require.Equal(x, leat.JobID{Topic: "t", Offset: retrying.Offset + 1, Dead: true}, dead.JobID)
		require.Empty(x, dead.Headers)
		info, err := x.l.DescribeQueue(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, []int64{1, 1, 1}, []int64{int64(info.Workers), info.Retrying, info.Scheduled})
	})
}

func TestCancelJobInEachState(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		_, ids := x.inEachState()
		for _, state := range []leat.JobState{leat.JobBlocked, leat.JobReady, leat.JobInFlight, leat.JobRetrying, leat.JobScheduled, leat.JobDead} {
			was, err := x.l.CancelJob(x.ctx, "q", ids[state])
			require.NoError(x, err)
			require.Equal(x, state, was)
			was, err = x.l.CancelJob(x.ctx, "q", ids[state])
			require.ErrorIs(x, err, leat.ErrJobState)
			require.Equal(x, leat.JobFinished, was)
		}
		x.crash()
		require.Empty(x, x.states())
		require.Zero(x, x.counts())
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Zero(x, sent)
		x.takeNothing(x.worker("q", "t"), time.Second)
	})
}

func TestRunAndRescheduleJobInEachState(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		w, ids := x.inEachState()
		at := time.Now().Add(20 * time.Second)
		for state, id := range ids {
			was, err := x.l.RescheduleJob(x.ctx, "q", id, at)
			require.Equal(x, state, was)
			if state == leat.JobInFlight || state == leat.JobBlocked || state == leat.JobDead {
				require.ErrorIs(x, err, leat.ErrJobState)
			} else {
				require.NoError(x, err)
			}
		}
		x.takeNothing(w, 5*time.Second)
		for _, state := range []leat.JobState{leat.JobRetrying, leat.JobDead, leat.JobScheduled} {
			was, err := x.l.RunJob(x.ctx, "q", ids[state])
			require.NoError(x, err)
			require.Equal(x, state, was)
			j := x.take(w, string(state))[0]
			require.Equal(x, state == leat.JobRetrying, j.Attempt == 2)
			require.NoError(x, w.Finish(x.ctx, nil, j))
			_, err = x.l.RunJob(x.ctx, "q", ids[state])
			require.ErrorIs(x, err, leat.ErrJobState)
		}
		x.take(w, "ready")
		require.WithinDuration(x, at, time.Now(), time.Second)
	})
}

func TestOneDeadLetterAmongOthers(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("c"), jobRecord("d"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a", "b", "c", "d")...))
		dead := x.jobs(leat.JobDead)
		var redriven atomic.Int32
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				if _, err := x.l.RunJob(x.ctx, "q", dead[2].JobID); err == nil {
					redriven.Add(1)
				} else if !errors.Is(err, leat.ErrJobState) {
					x.Error(err)
				}
			})
		}
		all.Wait()
		require.EqualValues(x, 1, redriven.Load())
		_, err := x.l.CancelJob(x.ctx, "q", dead[1].JobID)
		require.NoError(x, err)
		require.NoError(x, w.Close())
		x.crash()
		require.Equal(x, []string{"a dead", "d dead", "c ready"}, x.states())
		info, err := x.l.DescribeQueue(x.ctx, "q")
		require.NoError(x, err)
		require.EqualValues(x, 2, info.DeadLetters)
		time.Sleep(2 * time.Millisecond) // jobs that become due in the same millisecond run in the order of their offsets
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 2, sent)
		x.take(x.worker("q", "t"), "c", "a", "d")
	})
}

func TestDeadLetterSharesItsOffsetWithAnotherJob(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a", leat.NotBefore(time.Now().Add(24*time.Hour))))
		for _, act := range []func(context.Context, string, leat.JobID) (leat.JobState, error){x.l.CancelJob, x.l.RunJob} {
			w := x.worker("q", "t")
			_, err := x.l.RunJob(x.ctx, "q", leat.JobID{Topic: "t"})
			require.NoError(x, err)
			require.NoError(x, errors.Join(w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...), w.Close()))
			x.settle()
			require.NoError(x, x.l.DetachQueue(x.ctx, "q", "t"))
			require.NoError(x, x.worker("q", "t").Close())
			require.Equal(x, []string{"a dead", "a ready"}, x.states())
			was, err := act(x.ctx, "q", x.jobs(leat.JobDead)[0].JobID)
			require.NoError(x, err)
			require.Equal(x, leat.JobDead, was)
		}
		w := x.worker("q", "t")
		require.NotZero(x, x.take(w, "a")[0].Offset, "the redriven job has no delay")
		x.takeNothing(w, time.Second)
		require.Equal(x, []string{"a in_flight", "a scheduled"}, x.states())
	})
}

func TestRedriveOfJobThatRanEarly(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a", leat.NotBefore(time.Now().Add(24*time.Hour))))
		w := x.worker("q", "t")
		_, err := x.l.RunJob(x.ctx, "q", leat.JobID{Topic: "t"})
		require.NoError(x, err)
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...))
		x.settle()
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 1, sent)
		x.take(w, "a")
	})
}

func TestDeadLetterWithoutCopyStays(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.DeadLetterCopy = false }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...))
		x.settle()
		require.NoError(x, x.partition("t").DeleteRecords(x.ctx, 1))
		_, err := x.l.RunJob(x.ctx, "q", leat.JobID{Topic: "t"})
		require.ErrorIs(x, err, leat.ErrJobState)
		require.ErrorContains(x, err, "no copy")
		require.Equal(x, []string{" dead"}, x.states())
		_, err = x.l.CancelJob(x.ctx, "q", leat.JobID{Topic: "t"})
		require.NoError(x, err)
		require.Empty(x, x.states())
	})
}

func TestCancelEndsTheContextOnAnyNode(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.LockDuration = time.Hour }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		started, ended := make(chan leat.JobID), make(chan error, 2)
		defer x.work(func(ctx context.Context, j *leat.Job) error {
			started <- leat.JobID{Topic: j.Topic, Offset: j.Offset}
			<-ctx.Done()
			ended <- context.Cause(ctx)
			ended <- x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Ack(j) })
			return errors.New("would be retried")
		})()
		id := <-started
		// A rejected renewal would not name the cause. A new worker renews its locks at once, and a dialed one every second.
		time.Sleep(1500 * time.Millisecond)
		began := time.Now()
		_, err := x.otherLog().CancelJob(x.ctx, "q", id)
		require.NoError(x, err)
		require.ErrorContains(x, <-ended, "canceled")
		require.Less(x, time.Since(began), time.Second)
		require.ErrorIs(x, <-ended, leat.ErrLockLost)
		require.Zero(x, x.counts())
	})
}

func TestCancelAndAcknowledgementExcludeEachOther(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		for i := range 20 {
			x.produce(jobRecord("a"))
			j := x.take(w, "a")[0]
			acked := make(chan error)
			go func() {
				time.Sleep(time.Duration(i%5) * time.Millisecond)
				acked <- x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Ack(j) })
			}()
			time.Sleep(time.Duration(i/5) * time.Millisecond)
			was, err := x.otherLog().CancelJob(x.ctx, "q", leat.JobID{Topic: "t", Offset: j.Offset})
			if ackErr := <-acked; err == nil {
				require.Equal(x, leat.JobInFlight, was)
				require.ErrorIs(x, ackErr, leat.ErrLockLost)
			} else {
				require.ErrorIs(x, err, leat.ErrJobState)
				require.NoError(x, ackErr)
			}
		}
	})
}

// fullShare is a share partition with too many canceled jobs.
type fullShare struct{ sharetype.Leader }

func (fullShare) Act(context.Context, queue.Action) (queue.Outcome, error) {
	return queue.Outcome{State: queue.Blocked, Full: true}, nil
}

// A loop that cancels jobs ignores ErrJobState.
func TestActionLimitIsNoJobState(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.worker("q", "t")
		x.wrapShares("t", 0, func(l sharetype.Leader) sharetype.Leader { return fullShare{l} })
		_, err := x.l.CancelJob(x.ctx, "q", leat.JobID{Topic: "t"})
		require.ErrorContains(x, err, "too many changed jobs")
		require.NotErrorIs(x, err, leat.ErrJobState)
	})
}

func TestJobCallsRejectBadInput(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		_, _, err := x.l.Jobs(x.ctx, "q", leat.JobQuery{})
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
		x.worker("q", "t")
		for _, q := range []leat.JobQuery{{State: leat.JobFinished}, {Limit: -1}, {Limit: 1001}, {Page: "!"}, {Page: "AAAA"}} {
			_, _, err := x.l.Jobs(x.ctx, "q", q)
			require.ErrorAs(x, err, new(*leat.ConfigError), "%+v", q)
		}
		for id, want := range map[leat.JobID]error{{Topic: "other"}: leat.ErrUnknownTopic, {Topic: "t", Partition: 1}: leat.ErrUnknownPartition, {Topic: "t", Offset: 1 << 62}: leat.ErrJobState} {
			_, err := x.l.CancelJob(x.ctx, "q", id)
			require.ErrorIs(x, err, want)
		}
		_, err = x.l.RunJob(x.ctx, "q", leat.JobID{Topic: "t", Offset: -1})
		require.ErrorAs(x, err, new(*leat.ConfigError))
		for _, rate := range []float64{0, -1, math.NaN(), math.Inf(1)} {
			_, err := x.l.NewWorker(x.ctx, "q", []string{"t"}, leat.WithRateLimit(rate, 1))
			require.ErrorAs(x, err, new(*leat.ConfigError))
		}
	})
}

func TestPauseReturnsJobsAcquiredAhead(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		pause := func(paused bool) {
			require.NoError(x, x.otherLog().AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.Paused = paused }))
		}
		x.produce(slices.Repeat([]leat.Record{jobRecord("a")}, 300)...)
		var ran, retried atomic.Int64
		work := func() (stop func()) {
			return x.work(func(_ context.Context, j *leat.Job) error {
				if retried.Add(int64(j.Attempt - 1)); ran.Add(1) == 100 {
					pause(true)
					time.Sleep(100 * time.Millisecond)
				}
				return nil
			}, leat.WithWorkers(1))
		}
		stop := work()
		time.Sleep(10 * time.Second)
		require.Equal(x, leat.QueueCounts{Ready: 200}, x.counts())
		stop()
		x.crash()
		defer work()()
		time.Sleep(10 * time.Second)
		require.EqualValues(x, 100, ran.Load())
		pause(false)
		time.Sleep(10 * time.Second)
		require.Equal(x, [2]int64{300, 0}, [2]int64{ran.Load(), retried.Load()})
	})
}

func TestRateLimitLeavesJobsToOthers(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(slices.Repeat([]leat.Record{jobRecord("a")}, 100)...)
		require.NoError(x, x.worker("q", "t").Close())
		var ran atomic.Int64
		defer x.work(func(context.Context, *leat.Job) error { ran.Add(1); return nil }, leat.WithRateLimit(2, 5))()
		time.Sleep(10*time.Second + 250*time.Millisecond)
		require.InDelta(x, 24.5, ran.Load(), 0.5)
		taken, err := x.worker("q", "t").Take(x.ctx, 100)
		require.NoError(x, err)
		require.Len(x, taken, 100-int(ran.Load()))
	})
}

func TestSingleAttemptAcquiresNoJobAhead(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.MaxAttempts = 1 }, func(x *queueTest) {
		x.produce(slices.Repeat([]leat.Record{jobRecord("a")}, 50)...)
		ran, stuck := 0, make(chan struct{})
		stop := x.work(func(context.Context, *leat.Job) error {
			if ran++; ran == 30 {
				stuck <- struct{}{}
				<-stuck
			}
			return errors.New("no")
		}, leat.WithWorkers(1))
		<-stuck
		synctest.Wait()
		ready, _, err := x.l.Jobs(x.ctx, "q", leat.JobQuery{State: leat.JobReady})
		require.NoError(x, err)
		require.Len(x, ready, 20)
		close(stuck)
		time.Sleep(10 * time.Second)
		stop()
		require.Equal(x, 50, ran)
		require.EqualValues(x, 50, x.end("dlq.q"))
	})
}

func TestDetachQueue(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x.T, x.l, "u", leat.TopicConfig{})
		x.produce(jobRecord("a"))
		w, err := x.l.NewWorker(x.ctx, "q", []string{"t", "u"})
		require.NoError(x, err)
		require.ErrorIs(x, x.otherLog().DetachQueue(x.ctx, "q", "t"), leat.ErrGroupNotEmpty)
		require.NoError(x, w.Close())
		require.NoError(x, x.otherLog().DetachQueue(x.ctx, "q", "t"))
		require.ErrorIs(x, x.l.DetachQueue(x.ctx, "q", "t"), leat.ErrUnknownTopic)
		info, err := x.l.DescribeQueue(x.ctx, "q")
		require.NoError(x, err)
		require.Len(x, info.Partitions, 1)
		require.Zero(x, info.Ready+int64(info.Workers))
		x.take(x.worker("q", "t"), "a")
	})
}
