package leat

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
)

func TestQueueDefaultsCompletePresetProperties(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.configs.AlterConfigured(x.ctx, groupResource("q"), func(map[string]string) (map[string]string, error) {
			return map[string]string{properties.ShareKeep: "false"}, nil
		}))
		x.worker("q", "t")
		c := x.l.queueConfig("q")
		require.Equal(x, []any{false, "earliest", "dlq.q"}, []any{c.Keep, c.Start, c.DeadLetterTopic})
	})
}

// slowShare delays the response with the first delivery.
type slowShare struct {
	share.Leader
	delay time.Duration
}

func (s *slowShare) Exchange(ctx context.Context, r share.Request) (share.Result, error) {
	res, err := s.Leader.Exchange(ctx, r)
	if len(res.Deliveries) > 0 {
		time.Sleep(s.delay)
		s.delay = 0
	}
	return res, err
}

func TestWorkerTakesNoExpiredJob(t *testing.T) {
	runQueueTest(t, (*queueTest).openCluster, func(c *QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		w.sources[0].leader = &slowShare{w.sources[0].leader, 1200 * time.Millisecond}
		require.Equal(x, 2, x.take(w, "a")[0].Attempt)
	})
}

func TestWorkOutcomeWaitsForHold(t *testing.T) {
	inQueueTest(t, func(c *QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		holds, seen := make(chan int64, 2), make(chan string, 2)
		ctx, cancel := context.WithCancel(x.ctx)
		done := make(chan error)
		go func() {
			done <- x.l.Work(ctx, "q", []string{"t"}, func(ctx context.Context, j *Job) error {
				id, err := j.source.leader.Hold(ctx, j.source.w.member, queue.Owner{}, []queue.Ack{j.ack(queue.Accept)})
				holds <- id
				seen <- j.LastError
				return errors.Join(err, errors.New("failed"))
			})
		}()
		require.Empty(x, <-seen)
		time.Sleep(3 * time.Second)
		p := x.partition("t").at
		require.NoError(x, x.l.store.AbortHolds([]store.ShareHold{{Share: p.Opened().Share("q"), ID: <-holds}}))
		x.l.shares.Settle(p.ID(), "q")
		require.Equal(x, "failed", <-seen)
		require.Zero(x, x.l.Metrics().Queues.Lost)
		cancel()
		require.ErrorIs(x, <-done, ErrLockLost, "the second outcome is not stored")
	})
}

func TestRedriveLeavesLettersOfUnreadPartition(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, errors.Join(w.Finish(x.ctx, Reject(nil), x.take(w, "a")...), w.Close()))
		x.settle()
		redrive := func(want int, wantErr error) {
			x.Helper()
			sent, err := x.l.Redrive(x.ctx, "q")
			require.ErrorIs(x, err, wantErr)
			require.Equal(x, want, sent)
		}
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		mustTopic(x, x.l, "t", TopicConfig{})
		redrive(0, ErrUnknownPartition)
		for _, want := range []int{1, 0} { // the second queue knows what the first has redriven
			require.NoError(x, errors.Join(x.l.DeleteQueue(x.ctx, "q"), x.l.AlterQueue(x.ctx, "q", func(*QueueConfig) {})))
			if want > 0 {
				redrive(0, ErrUnknownPartition)
			}
			require.NoError(x, x.worker("q", "t").Close())
			redrive(want, nil)
		}
		require.EqualValues(x, 1, x.end("t"))
	})
}

func TestQueueAckChecksReads(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "rows", TopicConfig{CleanupPolicy: Compact, Table: true})
		rows, err := x.l.Table(x.ctx, "rows")
		require.NoError(x, err)
		x.produce(jobRecord("a"))
		j, key := x.take(x.worker("q", "t"), "a")[0], []byte("k")
		var found []bool
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error {
			_, ok, err := tx.Get(rows, key)
			if found = append(found, ok); !ok {
				err = errors.Join(err, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Put(rows, key, key) }))
			}
			return errors.Join(err, tx.Ack(j))
		}))
		require.Equal(x, []bool{false, true}, found)
		require.Zero(x, x.counts())
	})
}

func TestQueueCountsDroppedDeadLetters(t *testing.T) {
	inQueueTest(t, func(c *QueueConfig) { c.DeadLetterTopic = "dlq.missing" }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, Reject(nil), x.take(w, "a")...))
		require.Equal(x, QueueCounts{Dead: 1}, x.counts())
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *QueueConfig) { c.DeadLetterTopic = "" }))
		time.Sleep(2 * time.Second)
		require.Zero(x, x.counts())
		require.EqualValues(x, 1, x.l.Metrics().Queues.Dropped)
	})
}
