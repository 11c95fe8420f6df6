package records

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// A partition forgets a producer that has been idle for a day. That must not lose the marker of a
// transaction that has only a hold or a row lock there.
func TestTransactionAfterIdleDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := fakeclock.Running(t)
		l := fixture.NewCluster(t, 1, leattest.WithClock(clock), leattest.WithoutLeakCheck()).Node(1)
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{})
		fixture.CreateTopic(t, l, "out", leat.TopicConfig{})
		fixture.CreateTopic(t, l, "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		rows, err := l.Table(t.Context(), "rows")
		require.NoError(t, err)
		fixture.ProduceEach(t, l, "jobs", 0, "first", "second")
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			w, err := l.NewWorker(ctx, "q", []string{"jobs"})
			require.NoError(t, err)
			jobs, err := w.Take(ctx, 1)
			require.NoError(t, err)
			require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
				_, _, err := tx.Get(rows, []byte("read"))
				return errors.Join(err, tx.Produce(leat.Record{Topic: "out"}), tx.Ack(jobs...))
			}))
			require.NoError(t, w.Close())
			clock.Advance(2 * fixture.Day)
			time.Sleep(5 * time.Second)
		}
		info, err := l.DescribeQueue(t.Context(), "q")
		require.NoError(t, err)
		require.Zero(t, info.QueueCounts)
		fixture.ProduceEach(t, l, "rows", 0, "read")
	})
}
