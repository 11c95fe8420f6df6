package cluster_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/leattest"
)

// workUnique is the recipe for unique jobs in docs/queues.md.
func workUnique(ctx context.Context, log *leat.Log, pending *leat.Table, run func(key []byte) error) error {
	return log.Work(ctx, "q", []string{"t"}, func(ctx context.Context, j *leat.Job) error {
		var wanted bool
		err := log.Update(ctx, func(tx *leat.Tx) (err error) {
			if _, wanted, err = tx.Get(pending, j.Key); wanted || err != nil {
				return err
			}
			return tx.Ack(j) // the job was canceled
		})
		if !wanted || err != nil {
			return err
		}
		if err := run(j.Key); err != nil {
			return err
		}
		return log.Update(ctx, func(tx *leat.Tx) error { return errors.Join(tx.Delete(pending, j.Key), tx.Ack(j)) })
	})
}

// A job whose row still waits for its commit marker is not taken for a canceled one.
func TestUniqueJobArrivesBeforeItsRow(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)))
		l, pending, key := c.Node(1), c.createTable(t, "pending", 1)[1], []byte("a")
		createQueue(ctx, t, l, leat.TopicConfig{})
		enqueue(ctx, t, l, "canceled")
		client := c.client(t, version(1), kgo.TransactionalID("x"))
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "pending", Key: key, Value: key}, &kgo.Record{Topic: "t", Key: key}).FirstErr())
		id, epoch, err := client.ProducerID(ctx)
		require.NoError(t, err)
		require.NoError(t, c.at(1).WriteMarkers(ctx, []txn.Markers{{Producer: txn.Producer{ID: id, Epoch: epoch}, Commit: true,
			Partitions: []base.TopicPartition{{Topic: "t"}}}})[0][0])

		working, stop := context.WithCancel(ctx)
		defer stop()
		ran, done := make(chan string, 2), make(chan error, 1)
		go func() {
			done <- workUnique(working, l, pending, func(key []byte) error { ran <- string(key); return nil })
		}()
		time.Sleep(time.Second)
		_, visible, err := pending.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, visible)
		require.EqualValues(t, 1, queueCounts(ctx, t, l).InFlight, "the job waits for its row")

		require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
		time.Sleep(time.Second)
		stop()
		require.ErrorIs(t, <-done, context.Canceled)
		require.Len(t, ran, 1)
		require.Equal(t, "a", <-ran)
		_, visible, err = pending.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, visible, "the key can be enqueued again")
	})
}
