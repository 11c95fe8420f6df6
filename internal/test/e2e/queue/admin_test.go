package queue

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestQueueIsAGroup(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "a")...))
		groups, err := x.l.Groups(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []leat.GroupInfo{{Group: "q", State: leat.GroupEmpty}}, groups)
		fixture.JoinGroup(x.T, x.l, "consumers", []string{"t"})
		_, err = x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []string{"q"}, queues)

		require.ErrorIs(x, x.l.DeleteQueue(x.ctx, "q"), leat.ErrGroupNotEmpty)
		require.ErrorIs(x, x.l.DeleteGroup(x.ctx, "q"), leat.ErrGroupNotEmpty)
		require.NoError(x, w.Close())
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		_, err = x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
		x.take(x.worker("q", "t"), "a")
	})
}

func TestWorkerRejectsAConsumerGroup(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.JoinGroup(x.T, x.l, "consumers", []string{"t"})
		_, err := x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
	})
}

func TestQueueRejectsInvalidArguments(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for i, alter := range []func(*leat.QueueConfig){
			nil,
			func(c *leat.QueueConfig) { *c = leat.QueueConfig{} },
			func(c *leat.QueueConfig) { c.OrderByKey, c.MaxAttempts = true, 0 },
			func(c *leat.QueueConfig) { c.MaxAttempts = 1 << 15 },
			func(c *leat.QueueConfig) { c.Backoff = -time.Second },
			func(c *leat.QueueConfig) { c.Backoff = leat.Forever },
			func(c *leat.QueueConfig) { c.BackoffMax = leat.Forever },
			func(c *leat.QueueConfig) { c.LockDuration = time.Second - 1 },
			func(c *leat.QueueConfig) { c.MaxLocks = 100_001 },
			func(c *leat.QueueConfig) { c.DeadLetterTopic = "t" },
			func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.a b" },
			func(c *leat.QueueConfig) { c.Start = "by_duration:PT" },
		} {
			require.ErrorIs(x, x.l.AlterQueue(x.ctx, "q", alter), leat.ErrInvalidConfig, "setting %d", i)
		}
		work := func(group string, topics []string, opts ...leat.WorkOption) error {
			return x.l.Work(x.ctx, group, topics, func(context.Context, *leat.Job) error { return nil }, opts...)
		}
		for _, o := range []leat.WorkOption{leat.WithWorkers(0), leat.WithWorkers(workersMax + 1), leat.WithJobTimeout(0), leat.WithShutdownTimeout(-time.Second)} {
			require.ErrorIs(x, work("q", []string{"t"}, o), leat.ErrInvalidConfig)
		}
		require.ErrorIs(x, work("q", nil), leat.ErrInvalidConfig)
		require.ErrorIs(x, work("q", []string{"t", "missing"}), leat.ErrUnknownTopic)
		require.ErrorIs(x, work("", []string{"t"}), leat.ErrInvalidName)
		require.ErrorIs(x, work("q\x00redrive", []string{"t"}), leat.ErrInvalidName)
		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, nil), leat.ErrInvalidConfig)
		_, err := x.l.Redrive(x.ctx, "q")
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Empty(x, queues)

		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		j := x.take(w, "a")[0]
		copied := *j
		for _, bad := range []*leat.Job{nil, {}, &copied} {
			require.ErrorIs(x, w.Finish(x.ctx, nil, j, bad), leat.ErrInvalidConfig)
			require.ErrorIs(x, x.l.Update(x.ctx, func(tx *leat.Tx) error {
				_ = tx.Ack(j, bad) // ignoring the error must not store the record
				return tx.Produce(jobRecord("effect"))
			}), leat.ErrInvalidConfig)
		}
		require.ErrorIs(x, x.worker("q", "t").Finish(x.ctx, nil, j), leat.ErrInvalidConfig)
		_, err = w.Take(x.ctx, 0)
		require.ErrorIs(x, err, leat.ErrInvalidConfig)
		require.Equal(x, leat.QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueCountsRecords(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("dead"), jobRecord("acknowledged"))
		w := x.worker("q", "t")
		jobs := x.take(w, "dead", "acknowledged")
		x.produce(jobRecord("a"), jobRecord("b"))
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), jobs[0]))
		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return errors.Join(tx.Ack(jobs[1]), tx.Produce(jobRecord("c"))) }))
		for redriven := range int64(2) {
			require.Equal(x, leat.QueueCounts{Ready: 3 + redriven}, x.counts())
			info, err := x.l.DescribeQueue(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, 1-redriven, info.DeadLetters)
			_, err = x.l.Redrive(x.ctx, "q")
			require.NoError(x, err)
		}
	})
}

func TestQueueOldestIsTheWaitForAWorker(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		due := time.UnixMilli(time.Now().UnixMilli()).Add(time.Minute)
		x.produce(jobRecord("soon", leat.NotBefore(due)), jobRecord("later", leat.NotBefore(due.Add(time.Hour))), jobRecord("now"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "now")...))
		require.NoError(x, w.Close())
		for _, want := range []leat.QueueCounts{{Delayed: 2}, {Ready: 1, Delayed: 1, Oldest: due}} {
			info, err := x.l.DescribeQueue(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, want, info.QueueCounts)
			time.Sleep(2 * time.Minute)
		}
	})
}

func TestQueueWithUnknownTopicsIsNotEmpty(t *testing.T) {
	inQueueTest(t, func(*leat.QueueConfig) {}, func(x *queueTest) {
		unknown := leat.QueueCounts{Ready: -1, InFlight: -1, Delayed: -1, Blocked: -1, Dead: -1}
		x.produce(jobRecord("a"))
		require.Equal(x, unknown, x.counts(), "no worker has named its topics")
		require.NoError(x, x.worker("q", "t").Close())
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
		x.engine.lags.Store(true)
		require.Equal(x, unknown, x.counts(), "only the coordinator knows one of its topics")
	})
}
