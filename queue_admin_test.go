package leat

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestQueueIsAGroup(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "a")...))
		groups, err := x.l.Groups(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []GroupInfo{{Group: "q", State: GroupEmpty}}, groups)
		mustJoin(x.T, x.l, "consumers", []string{"t"})
		_, err = x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, ErrUnknownGroup)
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []string{"q"}, queues)

		require.ErrorIs(x, x.l.DeleteQueue(x.ctx, "q"), ErrGroupNotEmpty)
		require.ErrorIs(x, x.l.DeleteGroup(x.ctx, "q"), ErrGroupNotEmpty)
		require.NoError(x, w.Close())
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		_, err = x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, ErrUnknownGroup)
		x.take(x.worker("q", "t"), "a")
	})
}

// A worker that a deletion has overlooked stops, and does not create the queue again.
func TestQueueDeletedUnderWorker(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.l.release(w)
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		require.NoError(x, x.l.adopt(w))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, ErrUnknownGroup)
	})
}

func TestQueueRejectionAllowsRollback(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustJoin(x.T, x.l, "consumers", []string{"t"})
		_, err := x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, ErrUnknownGroup)
		require.False(x, storeOf(x.l).HasShares())
	})
}

func TestQueueRejectsInvalidArguments(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for i, alter := range []func(*QueueConfig){
			nil,
			func(c *QueueConfig) { *c = QueueConfig{} },
			func(c *QueueConfig) { c.OrderByKey, c.MaxAttempts = true, 1 },
			func(c *QueueConfig) { c.MaxAttempts = 1 << 15 },
			func(c *QueueConfig) { c.Backoff = -time.Second },
			func(c *QueueConfig) { c.Backoff = Forever },
			func(c *QueueConfig) { c.BackoffMax = Forever },
			func(c *QueueConfig) { c.LockDuration = time.Second - 1 },
			func(c *QueueConfig) { c.MaxLocks = 100_001 },
			func(c *QueueConfig) { c.DeadLetterTopic = "t" },
			func(c *QueueConfig) { c.DeadLetterTopic = "dlq.a b" },
			func(c *QueueConfig) { c.Start = "by_duration:PT" },
		} {
			require.ErrorIs(x, x.l.AlterQueue(x.ctx, "q", alter), ErrInvalidConfig, "setting %d", i)
		}
		work := func(group string, topics []string, opts ...WorkOption) error {
			return x.l.Work(x.ctx, group, topics, func(context.Context, *Job) error { return nil }, opts...)
		}
		for _, o := range []WorkOption{WithWorkers(0), WithWorkers(workersMax + 1), WithJobTimeout(0), WithShutdownTimeout(-time.Second)} {
			require.ErrorIs(x, work("q", []string{"t"}, o), ErrInvalidConfig)
		}
		require.ErrorIs(x, work("q", nil), ErrInvalidConfig)
		require.ErrorIs(x, work("q", []string{"t", "missing"}), ErrUnknownTopic)
		require.ErrorIs(x, work("", []string{"t"}), ErrInvalidName)
		require.ErrorIs(x, work("q\x00redrive", []string{"t"}), ErrInvalidName)
		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, nil), ErrInvalidConfig)
		_, err := x.l.Redrive(x.ctx, "q")
		require.ErrorIs(x, err, ErrUnknownGroup)
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Empty(x, queues)

		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		j := x.take(w, "a")[0]
		copied := *j
		for _, bad := range []*Job{nil, {}, &copied} {
			require.ErrorIs(x, w.Finish(x.ctx, nil, j, bad), ErrInvalidConfig)
			require.ErrorIs(x, x.l.Update(x.ctx, func(tx *Tx) error {
				_ = tx.Ack(j, bad) // ignoring the error must not store the record
				return tx.Produce(jobRecord("effect"))
			}), ErrInvalidConfig)
		}
		require.ErrorIs(x, x.worker("q", "t").Finish(x.ctx, nil, j), ErrInvalidConfig)
		_, err = w.Take(x.ctx, 0)
		require.ErrorIs(x, err, ErrInvalidConfig)
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueCountsRecords(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("dead"), jobRecord("acknowledged"))
		w := x.worker("q", "t")
		jobs := x.take(w, "dead", "acknowledged")
		x.produce(jobRecord("a"), jobRecord("b"))
		require.NoError(x, w.Finish(x.ctx, Reject(nil), jobs[0]))
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return errors.Join(tx.Ack(jobs[1]), tx.Produce(jobRecord("c"))) }))
		for redriven := range int64(2) {
			require.Equal(x, QueueCounts{Ready: 3 + redriven}, x.counts())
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
		x.produce(jobRecord("soon", NotBefore(due)), jobRecord("later", NotBefore(due.Add(time.Hour))), jobRecord("now"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "now")...))
		require.NoError(x, w.Close())
		for _, want := range []QueueCounts{{Delayed: 2}, {Ready: 1, Delayed: 1, Oldest: due}} {
			info, err := x.l.DescribeQueue(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, want, info.QueueCounts)
			time.Sleep(2 * time.Minute)
		}
	})
}
