package queue

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestSnoozingJobsDoNotStarveNewJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{Groups: leat.GroupsConfig{OffsetsPartitions: 1}})
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{})
		fixture.ProduceEach(t, l, "jobs", 0, strings.Fields(strings.Repeat("snooze ", 20)+"new")...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.Equal(t, context.Canceled, l.Work(ctx, "q", []string{"jobs"}, func(_ context.Context, j *leat.Job) error {
			if string(j.Value) == "new" {
				cancel()
			}
			time.Sleep(time.Second)
			return leat.Snooze(time.Second)
		}, leat.WithWorkers(2)))
	})
}

// A worker that has acquired jobs in advance and then becomes busy leaves them to an idle one.
func TestBusyWorkerReturnsWaitingJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{Groups: leat.GroupsConfig{OffsetsPartitions: 1}})
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{})
		require.NoError(t, l.AlterQueue(t.Context(), "q", func(c *leat.QueueConfig) { c.LockDuration = time.Hour }))
		var workers [2]*leat.Worker
		for i := range workers {
			var err error
			workers[i], err = l.NewWorker(t.Context(), "q", []string{"jobs"})
			require.NoError(t, err)
		}
		fixture.ProduceEach(t, l, "jobs", 0, "a")
		// The context ends once Take has asked for the job, which arrives with nobody to take it.
		_, err := workers[0].Take(&endsAfterChecks{Context: t.Context(), left: 2}, 1)
		require.ErrorIs(t, err, context.Canceled)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		jobs, err := workers[1].Take(ctx, 1)
		require.NoError(t, err)
		require.Equal(t, 1, jobs[0].Attempt)
	})
}

// endsAfterChecks is a context whose Err returns nil a number of times.
type endsAfterChecks struct {
	context.Context
	left int
}

func (c *endsAfterChecks) Err() error {
	if c.left--; c.left < 0 {
		return context.Canceled
	}
	return nil
}

// queueLog collects the output of a logger.
type queueLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (q *queueLog) Write(b []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.text.Write(b)
}

func (q *queueLog) String() string {
	synctest.Wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.text.String()
}

// inLoggedQueue runs fn with a worker of the queue "q", whose topic "jobs" has three jobs.
func inLoggedQueue(t *testing.T, alter func(*leat.QueueConfig), fn func(t *testing.T, l *leat.Log, w *leat.Worker, logged *queueLog)) {
	synctest.Test(t, func(t *testing.T) {
		logged := new(queueLog)
		l := fixture.Open(t, leat.Config{Logger: slog.New(slog.NewTextHandler(logged, nil)), Groups: leat.GroupsConfig{OffsetsPartitions: 1}})
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{Retention: time.Hour})
		fixture.ProduceEach(t, l, "jobs", 0, "a", "b", "c")
		require.NoError(t, l.AlterQueue(t.Context(), "q", alter))
		w, err := l.NewWorker(t.Context(), "q", []string{"jobs"})
		require.NoError(t, err)
		fn(t, l, w, logged)
	})
}

func finishNext(t *testing.T, w *leat.Worker, outcome error) {
	jobs, err := w.Take(t.Context(), 1)
	require.NoError(t, err)
	require.NoError(t, w.Finish(t.Context(), outcome, jobs...))
}

func TestEveryDeadLetterAndDropIsLogged(t *testing.T) {
	for topic, msg := range map[string]string{"dlq.q": "job became a dead letter", "": "job dropped; the queue has no dead letter topic"} {
		inLoggedQueue(t, func(c *leat.QueueConfig) { c.DeadLetterTopic, c.MaxAttempts, c.Backoff = topic, 2, 0 }, func(t *testing.T, _ *leat.Log, w *leat.Worker, logged *queueLog) {
			finishNext(t, w, leat.Reject(errors.New("invalid")))
			for range 4 {
				finishNext(t, w, errors.New("broken"))
			}
			require.Regexp(t, msg+`" group=q topic=jobs partition=0 offset=0 attempts=1 reason=rejected err=.*invalid`, logged.String())
			for _, offset := range []string{"1", "2"} {
				require.Contains(t, logged.String(), msg+`" group=q topic=jobs partition=0 offset=`+offset+` attempts=2 reason="delivery limit reached" err=broken`)
			}
		})
	}
}

func TestRetentionOfUnreadJobsIsLoggedWithoutWorker(t *testing.T) {
	inLoggedQueue(t, func(c *leat.QueueConfig) { c.Keep = false }, func(t *testing.T, l *leat.Log, w *leat.Worker, logged *queueLog) {
		finishNext(t, w, nil)
		require.NoError(t, w.Close())
		time.Sleep(2 * time.Hour)
		require.Contains(t, logged.String(), `removed from the log" group=q topic=jobs partition=0 offset=1 last_offset=2 count=2`)
		require.EqualValues(t, 2, fixture.Server(l).Metrics().Queues.Removed)
	})
}

func TestRetentionOfDeadLettersIsLogged(t *testing.T) {
	inLoggedQueue(t, func(*leat.QueueConfig) {}, func(t *testing.T, l *leat.Log, w *leat.Worker, logged *queueLog) {
		const warning = `level=WARN msg="retention removed dead letters that were not redriven"`
		fixture.CreateTopic(t, l, "dlq.q", leat.TopicConfig{Retention: time.Hour})
		finishNext(t, w, leat.Reject(nil))
		synctest.Wait()
		sent, err := l.Redrive(t.Context(), "q")
		require.Equal(t, []any{1, nil}, []any{sent, err})
		time.Sleep(2 * time.Hour)
		require.Contains(t, logged.String(), `"retention removed records" topic=dlq.q`)
		require.NotContains(t, logged.String(), warning)

		finishNext(t, w, leat.Reject(nil))
		finishNext(t, w, leat.Reject(nil))
		time.Sleep(2 * time.Hour)
		require.Contains(t, logged.String(), warning+" topic=dlq.q partition=0 offset=1 last_offset=2")

		require.NoError(t, l.AlterQueue(t.Context(), "other", func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.q" }))
		fixture.Produce(t, l, "dlq.q", 0, "of the other queue")
		_, err = l.Redrive(t.Context(), "q")
		require.NoError(t, err)
		time.Sleep(2 * time.Hour)
		require.Contains(t, logged.String(), warning+" topic=dlq.q partition=0 offset=3 last_offset=3")
	})
}

func TestDeadLetterThatCannotMoveIsVisible(t *testing.T) {
	inLoggedQueue(t, func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.missing" }, func(t *testing.T, l *leat.Log, w *leat.Worker, logged *queueLog) {
		finishNext(t, w, leat.Reject(nil))
		time.Sleep(time.Minute)
		require.Contains(t, logged.String(), `moving dead letters failed; retrying" group=q topic=jobs partition=0 offset=0 count=1 err=`)
		require.Positive(t, fixture.Server(l).Metrics().Queues.FailedMoves)
	})
}
