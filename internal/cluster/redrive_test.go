package cluster_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// addDeadLetter rejects a new job with the value n, and waits until it has been moved.
func addDeadLetter(ctx context.Context, t *testing.T, l *leat.Log, w *leat.Worker, n int) {
	t.Helper()
	value := strconv.Itoa(n)
	enqueue(ctx, t, l, value)
	require.NoError(t, w.Finish(ctx, leat.Reject(nil), takeJobs(ctx, t, w, value)...))
	for queueCounts(ctx, t, l).Dead > 0 {
		time.Sleep(10 * time.Millisecond)
	}
}

// The leader of the jobs moves during a Redrive, each time at a later step.
func TestRedriveAcrossLeaderChanges(t *testing.T) {
	t.Run("one shard", func(t *testing.T) { redriveAcrossLeaderChanges(t, leat.TopicConfig{}) })
	t.Run("two shards", func(t *testing.T) { redriveAcrossLeaderChanges(t, leat.TopicConfig{DedicatedShards: 1}) })
}

func redriveAcrossLeaderChanges(t *testing.T, topic leat.TopicConfig) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)))
		l := c.Node(1)
		createQueue(ctx, t, l, topic)
		w := newWorker(ctx, t, l)
		addDeadLetter(ctx, t, l, w, 0)
		for id := 1; id <= 3; id++ {
			c.partition(id, "t", 0).StopReconciling()
		}
		c.SlowAll(loadLink)
		steps := testenv.Size(6, 60)
		for n := range steps {
			from := c.Leader("t", 0)
			moved := make(chan error, 1)
			go func() {
				time.Sleep(180 * time.Millisecond * time.Duration(n) / time.Duration(steps))
				moved <- c.partition(from, "t", 0).TransferLeadership(ctx, base.NodeID(from%3+1))
			}()
			sent, err := l.Redrive(ctx, "q")
			require.NoError(t, errors.Join(err, <-moved), "step %d", n)
			require.Equal(t, 1, sent, "step %d", n)
			require.NoError(t, w.Finish(ctx, nil, takeJobs(ctx, t, w, strconv.Itoa(n))...))
			addDeadLetter(ctx, t, l, w, n+1)
		}
	})
}

// A Redrive that ends during its commit reports that its count is uncertain, and loses no dead letter.
func TestRedriveWithUnknownOutcome(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)))
		l := c.Node(1)
		createQueue(ctx, t, l, leat.TopicConfig{DedicatedShards: 1}) // so that the commit has two phases
		w := newWorker(ctx, t, l)
		addDeadLetter(ctx, t, l, w, 0)
		require.NoError(t, c.at(1).HoldCommits(ctx, true))
		short, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		sent, err := l.Redrive(short, "q")
		require.ErrorIs(t, err, leat.ErrOutcomeUnknown)
		require.ErrorContains(t, err, "up to 1 more dead letters may have been sent")
		require.Zero(t, sent)

		time.Sleep(11 * time.Second)
		sent, err = l.Redrive(ctx, "q")
		require.NoError(t, err)
		require.Equal(t, 1, sent)
		takeJobs(ctx, t, w, "0")
		require.Equal(t, leat.QueueCounts{InFlight: 1}, queueCounts(ctx, t, l), "the first call has left nothing")
	})
}
