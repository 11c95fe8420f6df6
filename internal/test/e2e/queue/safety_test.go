package queue

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestRedriveLeavesLettersOfUnreadPartition(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, errors.Join(w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...), w.Close()))
		x.settle()
		redrive := func(want int, wantErr error) {
			x.Helper()
			sent, err := x.l.Redrive(x.ctx, "q")
			require.ErrorIs(x, err, wantErr)
			require.Equal(x, want, sent)
		}
		require.NoError(x, errors.Join(x.l.DeleteTopic(x.ctx, "t"), x.l.DetachQueue(x.ctx, "q", "t")))
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		redrive(0, leat.ErrUnknownPartition)
		for _, want := range []int{1, 0} { // the second queue knows what the first has redriven
			require.NoError(x, errors.Join(x.l.DeleteQueue(x.ctx, "q"), x.l.AlterQueue(x.ctx, "q", func(*leat.QueueConfig) {})))
			if want > 0 {
				redrive(0, leat.ErrUnknownPartition)
			}
			require.NoError(x, x.worker("q", "t").Close())
			redrive(want, nil)
			require.EqualValues(x, want, x.counts().Ready)
		}
	})
}

func TestRedriveReachesARecreatedTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, errors.Join(w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...), w.Close()))
		x.settle()
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 1, sent)
	})
}

func TestQueueAckChecksReads(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		rows, err := x.l.Table(x.ctx, "rows")
		require.NoError(x, err)
		x.produce(jobRecord("a"))
		j, key := x.take(x.worker("q", "t"), "a")[0], []byte("k")
		var found []bool
		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error {
			_, ok, err := tx.Get(rows, key)
			if found = append(found, ok); !ok {
				err = errors.Join(err, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Put(rows, key, key) }))
			}
			return errors.Join(err, tx.Ack(j))
		}))
		require.Equal(x, []bool{false, true}, found)
		require.Zero(x, x.counts())
	})
}

func TestQueueCountsDroppedDeadLetters(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.missing" }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...))
		require.Equal(x, leat.QueueCounts{Dead: 1}, x.counts())
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.DeadLetterTopic = "" }))
		time.Sleep(2 * time.Second)
		require.Zero(x, x.counts())
		require.EqualValues(x, 1, fixture.Server(x.l).Metrics().Queues.Dropped)
	})
}
