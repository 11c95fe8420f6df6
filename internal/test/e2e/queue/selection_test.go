package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/replication/replicationtest"
)

type byState = map[leat.JobState]int64

var (
	wrongKey = []byte("wrong")
	wrongJob = leat.Record{Topic: "t", Key: wrongKey, Value: []byte("wrong")}
)

// letterOf returns the dead letter of a job of queue "q".
func letterOf(job leat.Record) leat.Record {
	r := deadletter.New("dlq.q", "q", engine.Record{Topic: job.Topic, Key: job.Key, Value: job.Value}, &queue.Delivery{Count: 1}, true)
	return leat.Record{Topic: r.Topic, Key: r.Key, Value: r.Value, Headers: r.Headers}
}

// fill creates queue "q" of topic "t", and produces a record that stays and then n others.
func fill(ctx context.Context, t *testing.T, l *leat.Log, first, other leat.Record, n int) {
	w, err := l.NewWorker(ctx, "q", []string{"t"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	if _, err = l.CreateTopic(ctx, "dlq.q", leat.TopicConfig{Partitions: 1}); !errors.Is(err, leat.ErrTopicExists) {
		require.NoError(t, err)
	}
	p, err := l.NewProducer()
	require.NoError(t, err)
	for batch := []leat.Record{first}; len(batch) > 0; n -= len(batch) {
		_, err = p.ProduceSync(ctx, batch...)
		require.NoError(t, err)
		batch = slices.Repeat([]leat.Record{other}, min(n, 5000))
	}
	require.NoError(t, p.Close())
}

func (x *queueTest) changed(totals leat.JobTotals, err error) byState {
	x.Helper()
	require.NoError(x, err)
	return totals.ByState
}

func TestCancelJobsSelectsOneState(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		x.inEachState()
		x.produce(jobRecord("scheduled", leat.NotBefore(time.Now().Add(time.Hour)))) // only in the log
		for _, state := range []leat.JobState{leat.JobReady, leat.JobBlocked, leat.JobInFlight, leat.JobRetrying, leat.JobDead, leat.JobScheduled} {
			require.Empty(x, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{State: state, Key: wrongKey})))
			before := x.states()
			after := slices.DeleteFunc(slices.Clone(before), func(s string) bool { return strings.HasPrefix(s, string(state)) })
			require.Equal(x, byState{state: int64(len(before) - len(after))}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{State: state})))
			require.ElementsMatch(x, after, x.states())
		}
		x.crash()
		require.Zero(x, x.counts())
	})
}

func TestCancelJobsOfKeyAndThenAll(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		w, _ := x.inEachState()
		require.Equal(x, byState{leat.JobInFlight: 1, leat.JobBlocked: 1}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{Key: []byte("k")})))
		require.Equal(x, byState{leat.JobReady: 1, leat.JobRetrying: 1, leat.JobScheduled: 1, leat.JobDead: 1}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})))
		require.Empty(x, x.states())
		x.takeNothing(w, time.Second)
	})
}

func TestRunJobsInEachState(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		x.inEachState()
		x.produce(jobRecord("unread", leat.NotBefore(time.Now().Add(time.Hour))))
		require.Equal(x, byState{leat.JobRetrying: 1, leat.JobScheduled: 2, leat.JobDead: 1}, x.changed(x.l.RunJobs(x.ctx, "q", leat.JobSelection{All: true})))
		require.Empty(x, x.changed(x.l.RunJobs(x.ctx, "q", leat.JobSelection{All: true})))
		require.ElementsMatch(x, []string{"in_flight in_flight", "blocked blocked", "ready ready", "retrying ready", "scheduled ready", "unread ready", "dead ready"}, x.states())
	})
}

func TestCancelJobsEndsTheirContexts(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.LockDuration = time.Hour }, func(x *queueTest) {
		x.produce(wrongJob, wrongJob)
		events := make(chan error, 4)
		defer x.work(func(ctx context.Context, _ *leat.Job) error {
			<-ctx.Done()
			events <- context.Cause(ctx)
			return nil
		}, leat.WithWorkers(2))()
		x.settle()
		require.Equal(x, byState{leat.JobInFlight: 2}, x.changed(x.otherLog().CancelJobs(x.ctx, "q", leat.JobSelection{Key: wrongKey})))
		x.settle()
		require.Len(x, events, 2)
		require.ErrorIs(x, <-events, leat.ErrLockLost)
	})
}

func TestNoCanceledJobRunsBehindAnotherJob(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		fill(x.ctx, x.T, x.l, jobRecord("good"), wrongJob, 12_000)
		x.produce(jobRecord("single"), jobRecord("last"))
		require.Equal(x, byState{leat.JobReady: 12_000}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{Key: wrongKey})))
		_, err := x.l.CancelJob(x.ctx, "q", leat.JobID{Topic: "t", Offset: 12_001})
		require.NoError(x, err, "earlier versions allowed 10,000 actions")
		x.crash()
		require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		x.take(x.worker("q", "t"), "good", "last")
	})
}

func TestInterruptedSelectionHasExactTotals(t *testing.T) {
	testenv.SkipUnderRace(t, "needs several pages")
	inQueueTest(t, nil, func(x *queueTest) {
		const n = 70_000
		fill(x.ctx, x.T, x.l, jobRecord("good"), wrongJob, n)
		ctx, cancel := context.WithCancel(x.ctx)
		left := int64(n)
		for _, c := range []struct {
			ctx       context.Context
			interrupt func()
			want      error
		}{{ctx, cancel, context.Canceled}, {x.ctx, func() {}, nil}} {
			totals, err := x.l.CancelJobs(c.ctx, "q", leat.JobSelection{State: leat.JobReady, Key: wrongKey, Progress: func(leat.JobTotals) { c.interrupt() }})
			require.ErrorIs(x, err, c.want)
			require.Positive(x, totals.Changed)
			left -= totals.Changed
			require.Equal(x, leat.QueueCounts{Ready: left + 1}, x.counts())
		}
		require.Zero(x, left)
	})
}

func TestRedriveOfSelectionSurvivesClose(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		const n = 4500
		job := wrongJob
		job.Value = make([]byte, 1024) // so that one request does not change all
		fill(x.ctx, x.T, x.l, letterOf(jobRecord("other")), letterOf(job), n)
		s := leat.JobSelection{State: leat.JobDead, Key: wrongKey}
		closing := s
		closing.Progress = func(t leat.JobTotals) {
			if t.Changed > 0 {
				require.NoError(x, x.l.Close())
			}
		}
		first, err := x.l.RunJobs(x.ctx, "q", closing)
		require.ErrorIs(x, err, leat.ErrClosed)
		x.open()
		require.EqualValues(x, first.Changed, x.counts().Ready)
		require.Equal(x, byState{leat.JobDead: n - first.Changed}, x.changed(x.l.RunJobs(x.ctx, "q", s)))
		require.EqualValues(x, n, x.counts().Ready)
		require.Equal(x, "other", string(x.jobs(leat.JobDead)[0].Value))
	})
}

func TestRedriveOfSelectionLeavesLetterOfAnotherTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fill(x.ctx, x.T, x.l, letterOf(leat.Record{Topic: "other"}), letterOf(wrongJob), 300)
		for _, want := range []int64{300, 0} {
			totals, err := x.l.RunJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead})
			require.ErrorIs(x, err, leat.ErrUnknownPartition)
			require.Equal(x, want, totals.Changed)
		}
		require.Equal(x, byState{leat.JobDead: 1}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead})))
	})
}

// faultyShare passes the steps of selections through a function.
type faultyShare struct {
	sharetype.Leader
	step func(serve func() (queue.Selected, error)) (queue.Selected, error)
}

func (s faultyShare) Select(ctx context.Context, sel queue.Selection) (queue.Selected, error) {
	return s.step(func() (queue.Selected, error) { return s.Leader.Select(ctx, sel) })
}

func (x *queueTest) onSteps(step func(serve func() (queue.Selected, error)) (queue.Selected, error)) {
	x.engine.setWrap(func(_ engine.Partition, l sharetype.Leader) sharetype.Leader { return faultyShare{l, step} })
}

func TestSelectionCountsRepeatedStepOnce(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fill(x.ctx, x.T, x.l, jobRecord("good"), letterOf(wrongJob), 600)
		steps := 0
		x.onSteps(func(serve func() (queue.Selected, error)) (queue.Selected, error) {
			if steps++; steps%3 == 0 {
				_, _ = serve() // the response is lost
			}
			return serve()
		})
		require.Equal(x, byState{leat.JobDead: 600}, x.changed(x.l.RunJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead})))
		steps = 2
		require.Equal(x, byState{leat.JobReady: 601}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})))
	})
}

func TestSelectionContinuesAfterFailedPartition(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fill(x.ctx, x.T, x.l, jobRecord("a"), letterOf(wrongJob), 2)
		failure := errors.New("no response")
		x.onSteps(func(serve func() (queue.Selected, error)) (out queue.Selected, err error) {
			if err, failure = failure, nil; err != nil {
				return out, err
			}
			return serve()
		})
		totals, err := x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})
		require.ErrorIs(x, err, leat.ErrOutcomeUnknown)
		require.Equal(x, byState{leat.JobDead: 2}, totals.ByState)
	})
}

func TestSelectionReportsJobInOpenTransaction(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"))
		_, err := x.hold(x.take(x.worker("q", "t"), "a")[0])
		require.NoError(x, err)
		totals, err := x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})
		require.ErrorContains(x, err, `topic "t" partition 0 may still have selected jobs`)
		require.Equal(x, byState{leat.JobReady: 1}, totals.ByState)
	})
}

func TestSelectionSurvivesLeaderChange(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		c, ctx := fixture.NewCluster(t, 3), t.Context()
		fixture.CreateTopic(t, c.Node(1), "t", leat.TopicConfig{Partitions: 1})
		const n = 2000
		fill(ctx, t, c.Node(1), letterOf(jobRecord("other")), letterOf(wrongJob), n)
		// across runs an action on a node that does not lead the topic, and kills the leader during its steps.
		across := func(topic string, after time.Duration, act func(*leat.Log, context.Context, string, leat.JobSelection) (leat.JobTotals, error), s leat.JobSelection) (leat.JobTotals, error) {
			leader := c.Leader(topic, 0)
			c.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
			var totals leat.JobTotals
			done, l := make(chan error), c.Node(leader%3+1)
			go func() {
				var err error
				totals, err = act(l, ctx, "q", s)
				done <- err
			}()
			time.Sleep(after)
			select {
			case <-done:
				t.Fatal("the action has ended before the leader")
			default:
			}
			c.Kill(leader)
			err := <-done
			c.Start(leader)
			time.Sleep(15 * time.Second) // for an interrupted transaction
			return totals, err
		}
		s := leat.JobSelection{State: leat.JobDead, Key: wrongKey}
		first, err := across("dlq.q", 200*time.Millisecond, (*leat.Log).RunJobs, s)
		if err != nil {
			require.ErrorIs(t, err, leat.ErrOutcomeUnknown)
			_, err = c.Node(1).RunJobs(ctx, "q", s)
			require.NoError(t, err)
		} else {
			require.EqualValues(t, n, first.Changed)
		}
		fill(ctx, t, c.Node(1), jobRecord("good"), wrongJob, 30_000)
		totals, err := across("t", 80*time.Millisecond, (*leat.Log).CancelJobs, leat.JobSelection{Key: wrongKey})
		require.NoError(t, err)
		require.Equal(t, byState{leat.JobReady: 30_000 + n}, totals.ByState)
		info, err := c.Node(1).DescribeQueue(ctx, "q")
		require.NoError(t, err)
		require.EqualValues(t, 1, info.DeadLetters)
	})
}

func TestSelectionRejectsBadInput(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		_, err := x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 3 }))
		_, err = x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})
		require.ErrorIs(x, err, leat.ErrUnknownGroup, "its first worker would run the jobs")
		require.Empty(x, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead})))
		x.worker("q", "t")
		for _, s := range []leat.JobSelection{{}, {All: true, Key: wrongKey}, {State: leat.JobFinished}, {State: leat.JobInFlight}} {
			_, err := x.l.RunJobs(x.ctx, "q", s)
			require.ErrorAs(x, err, new(*leat.ConfigError), "%+v", s)
		}
		require.Empty(x, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})), "the topic is empty")
	})
}

func TestSelectionNeedsACLsAndObeysQuota(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fill(x.ctx, x.T, x.l, jobRecord("a"), letterOf(wrongJob), 2400)
		c := x.tenant(&access.Policy{Anonymous: true})
		redrive := func() (queueapi.Totals, error) {
			return adminclient.ChangeJobs(x.ctx, c, &queueapi.Request{Op: queueapi.RunJobs, Group: "q", State: queue.Dead}, context.WithCancel, func(queueapi.Totals) bool { return true })
		}
		x.addRule(false, access.OnGroup(kmsg.ACLOperationDescribe, "q"))
		_, err := adminclient.Operate(x.ctx, c, &queueapi.Request{Op: queueapi.CancelJobs, Group: "q", All: true})
		require.ErrorIs(x, err, kerr.GroupAuthorizationFailed)
		for _, needed := range []access.Action{access.OnGroup(kmsg.ACLOperationRead, "q"), access.OnTopic(kmsg.ACLOperationRead, "t"),
			access.OnTopic(kmsg.ACLOperationRead, "dlq.q"), access.OnTopic(kmsg.ACLOperationWrite, "t")} {
			totals, err := redrive()
			require.True(x, errors.Is(err, kerr.GroupAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed), "without %v: %v", needed, err)
			require.Zero(x, totals)
			x.addRule(false, needed)
		}
		x.limitTenant(new(1000.0))
		began := time.Now()
		totals, err := redrive()
		require.NoError(x, err)
		require.Equal(x, "2400 jobs (2400 dead)", totals.String())
		require.Greater(x, time.Since(began), 5*time.Second)
	})
}

// The soak's output has the figures of bench/RESULTS.md.
func TestSelectionsAtScale(t *testing.T) {
	testenv.SkipUnderRace(t, "measures memory")
	n := testenv.Size(5000, 1_000_000)
	ctx, l := t.Context(), fixture.Open(t, leat.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	measure := func(name string, act func(context.Context, string, leat.JobSelection) (leat.JobTotals, error), s leat.JobSelection) {
		before, most, pages := heap(), int64(0), 0
		began, half := time.Now(), time.Duration(0)
		s.Progress = func(t leat.JobTotals) {
			if half == 0 && t.Changed >= int64(n/2) {
				half = time.Since(began)
			}
			if paused := time.Now(); pages%4 == 0 {
				most = max(most, heap()-before)
				began = began.Add(time.Since(paused))
			}
			pages++
		}
		totals, err := act(ctx, "q", s)
		require.NoError(t, err, name)
		t.Logf("%s: %d jobs in %.1f s, half of them in %.1f s; %d examined; heap +%.1f MiB", name, totals.Changed, time.Since(began).Seconds(), half.Seconds(), totals.Examined, float64(most)/(1<<20))
		require.EqualValues(t, n, totals.Changed, name)
		require.Less(t, totals.Examined, int64(4*n+100), name)
		require.Less(t, most, int64(96<<20), name) // the tail cache fills
	}
	job := wrongJob
	job.Value = fmt.Appendf(nil, "%100d", 1)
	fill(ctx, t, l, jobRecord("good"), job, n)
	measure("cancel unread by key", l.CancelJobs, leat.JobSelection{Key: wrongKey})

	delayed := job
	delayed.Headers = []leat.Header{leat.NotBefore(time.Now().Add(24 * time.Hour))}
	fill(ctx, t, l, delayed, delayed, n-1)
	fill(ctx, t, l, jobRecord("last"), job, 0)
	w, err := l.NewWorker(ctx, "q", []string{"t"})
	require.NoError(t, err)
	for range 2 { // the worker copies the delayed jobs
		jobs, err := w.Take(ctx, 1)
		require.NoError(t, err)
		require.NoError(t, w.Finish(ctx, nil, jobs...))
	}
	require.NoError(t, w.Close())
	measure("run scheduled", l.RunJobs, leat.JobSelection{State: leat.JobScheduled})
	measure("cancel stored", l.CancelJobs, leat.JobSelection{All: true})

	fill(ctx, t, l, letterOf(jobRecord("other")), letterOf(job), n)
	measure("redrive by key", l.RunJobs, leat.JobSelection{State: leat.JobDead, Key: wrongKey})
	measure("cancel redriven", l.CancelJobs, leat.JobSelection{State: leat.JobReady})
}
