package cluster_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/producers"
	"github.com/leatlog/leat/leattest"
)

// An isolated node interrupts its job before another worker gets it. Once it is back, it changes a setting
// to the value that it still has.
func TestQueueOnIsolatedNode(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{})
		enqueue(ctx, t, c.Node(1), "a")
		leader := c.Leader("t", 0)
		l, isolated := c.Node(leader), leader%3+1
		working, stop := context.WithCancel(ctx)
		defer stop()
		running, done := make(chan context.Context, 1), make(chan error, 1)
		go func() {
			done <- c.Node(isolated).Work(working, "q", []string{"t"}, func(ctx context.Context, _ *leat.Job) error {
				running <- ctx
				<-ctx.Done()
				return nil
			})
		}()
		job := <-running
		time.Sleep(testLockDuration + time.Second/2)
		require.NoError(t, job.Err(), "its lock is renewed")

		w := newWorker(ctx, t, l)
		c.Isolate(isolated)
		takeJobs(ctx, t, w, "a")
		time.Sleep(time.Millisecond) // the network has no latency
		require.ErrorIs(t, context.Cause(job), leat.ErrLockLost)

		require.NoError(t, l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 7 }))
		c.Rejoin(isolated)
		require.NoError(t, c.Node(isolated).AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 20 }))
		require.NoError(t, l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { require.Equal(t, 20, c.MaxAttempts) }))
		stop()
		require.ErrorIs(t, <-done, context.Canceled)
	})
}

// A new leader moves the dead letters that its predecessor had acquired, at its next retention check, without a use
// of the queue.
func TestDeadLetterMovesAfterLeaderChange(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)), leattest.WithConfig(func(cfg *leat.Config) { cfg.RetentionCheckInterval = 5 * time.Second }),
			lowestVersion) // so that the first Update creates __transaction_state, while the leader still reconciles
		l := c.Node(1)
		createQueue(ctx, t, l, leat.TopicConfig{})
		require.NoError(t, l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.LockDuration = time.Hour }))
		_, err := l.CreateTopic(ctx, "dlq.q", leat.TopicConfig{ReplicationFactor: 1})
		require.NoError(t, err)
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t", Value: []byte("a")}) }))
		down := c.Leader("dlq.q", 0)
		l = c.Node(down%3 + 1)
		w := newWorker(ctx, t, l)
		jobs := takeJobs(ctx, t, w, "a")
		c.Kill(down)
		old := c.Leader("t", 0)
		require.NoError(t, errors.Join(w.Finish(ctx, leat.Reject(nil), jobs...), w.Close()))
		time.Sleep(100 * time.Millisecond)

		next := 6 - down - old
		c.partition(next, "t", 0).StopReconciling()
		require.NoError(t, c.partition(old, "t", 0).TransferLeadership(ctx, base.NodeID(next)))
		c.Start(down)
		awaitCommitted(t, l, "dlq.q", func(values map[string]int, _ int) bool { return values["a"] == 1 })
	})
}

// A hold whose transaction no coordinator knows is a hanging transaction, which Kafka's tools can abort.
func TestHangingHoldCanBeAborted(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)))
		l := c.Node(1)
		createQueue(ctx, t, l, leat.TopicConfig{})
		enqueue(ctx, t, l, "a", "b")
		w := newWorker(ctx, t, l)
		require.NoError(t, errors.Join(w.Finish(ctx, nil, takeJobs(ctx, t, w, "a")...), w.Close()))
		p, member := c.partition(1, "t", 0), queue.Member{ID: "m"}
		leader, err := c.at(1).Share(p, "q")
		require.NoError(t, err)
		_, err = leader.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: member, MaxRecords: 1}})
		require.NoError(t, err)
		_, err = leader.Hold(ctx, member, queue.Owner{ProducerID: 1 << 40, Epoch: 7}, []queue.Ack{{First: 1, Last: 1, Type: queue.Accept}})
		require.NoError(t, err)

		stored, err := local.Open(p)
		require.NoError(t, err)
		states, err := stored.Producers()
		require.NoError(t, err)
		i := slices.IndexFunc(states, func(s producers.State) bool { return s.TransactionStart == 1 })
		require.GreaterOrEqual(t, i, 0, "%+v", states)
		require.NoError(t, c.at(1).WriteMarkers(ctx, []txn.Markers{{Producer: txn.Producer{ID: states[i].ID, Epoch: states[i].Epoch},
			Partitions: []base.TopicPartition{{Topic: "t"}}}})[0][0])
		takeJobs(ctx, t, newWorker(ctx, t, l), "b")
	})
}
