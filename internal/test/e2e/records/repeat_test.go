package records

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// trim removes the records of partition 0 below an offset.
func trim(t *testing.T, topic *leat.Topic, before leat.Offset) {
	t.Helper()
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), before))
}

// A Poll in error backoff ends when its context is done or the consumer closes.
func TestPollEndsDuringErrorBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
		fixture.Produce(t, l, "t", 0, "a", "b")
		c := fixture.NewConsumer(t, l, leat.Assign("t"))
		trim(t, topic, 1)
		_, err := c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err = c.Poll(ctx, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 150*time.Millisecond, time.Since(began))
		time.AfterFunc(100*time.Millisecond, func() { _ = c.Close() })
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, leat.ErrClosed)
			n++
		}
		require.Equal(t, 1, n, "the sequence ends")
	})
}

// A member that cannot start reading reports the error with the same backoff, and stops when
// closed.
func TestGroupRepeatsPersistentErrorsWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
		own := errors.New("the table of offsets cannot be read")
		g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.StartAt(func(*leat.Partition) (leat.Offset, error) { return 0, own }))
		errs := 0
		done := make(chan struct{})
		go func() {
			defer close(done)
			for _, err := range g.Records(context.Background()) {
				if !errors.Is(err, leat.ErrClosed) {
					require.ErrorIs(t, err, own)
					errs++
				}
			}
		}()
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 9, errs)
		require.NoError(t, g.Close())
		<-done
	})
}
