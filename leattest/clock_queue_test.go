package leattest

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestClockAdvancesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, clock := t.Context(), NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		l := New(t, WithClock(clock), WithoutLeakCheck())
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		const month = 30 * 24 * time.Hour
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: "t"}, leat.Record{Topic: "t", Headers: []leat.Header{leat.NotBefore(clock.Now().Add(month))}})
		}))
		w, err := l.NewWorker(ctx, "q", []string{"t"}, leat.WithJobTimeout(leat.Forever))
		require.NoError(t, err)
		taken := make(chan *leat.Job, 10)
		go func() {
			for jobs, err := w.Take(ctx, 1); err == nil; jobs, err = w.Take(ctx, 1) {
				taken <- jobs[0]
			}
		}()
		after := func(d time.Duration, jobs int) {
			t.Helper()
			clock.Advance(d)
			synctest.Wait()
			require.Len(t, taken, jobs)
		}
		after(0, 1)
		running := <-taken
		after(30*time.Second, 0) // the running job keeps its lock
		after(month-30*time.Second-time.Millisecond, 0)
		after(time.Millisecond, 1)
		require.NoError(t, w.Finish(ctx, errors.New("failed"), <-taken))
		after(999*time.Millisecond, 0)
		after(251*time.Millisecond, 1)
		require.NoError(t, w.Finish(ctx, nil, running, <-taken))
	})
}
