package ratelimit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLimiterKeepsItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 20 * time.Millisecond
		l, start := New(10<<20, Options{CatchUp: burst, Burst: burst}), time.Now()
		for range 50 {
			require.True(t, l.Wait(1<<20, nil))
		}
		require.Equal(t, 4900*time.Millisecond-burst, time.Since(start))

		stop := make(chan struct{})
		close(stop)
		require.False(t, l.Wait(1, stop), "admitted after the stop")
		require.True(t, New(0, Options{}).Wait(1<<40, stop), "no limit")
	})
}

// A new limit applies to current waiters.
func TestLimiterChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := New(1, Options{}), time.Now()
		l.Wait(100, nil)
		waited := make(chan bool)
		go func() { waited <- l.Wait(1<<20, nil) }()
		synctest.Wait()
		l.SetLimit(1 << 30)
		require.True(t, <-waited)
		require.Zero(t, time.Since(start))
		require.EqualValues(t, 1<<30, l.Limit())
	})
}

func TestCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(1, Options{Per: 100 * time.Millisecond, CatchUp: time.Second})
		tenAfter := func(pause time.Duration) time.Duration {
			time.Sleep(pause)
			start := time.Now()
			for range 10 {
				l.Wait(1, nil)
			}
			return time.Since(start)
		}
		require.Equal(t, 900*time.Millisecond, tenAfter(0), "no credit at the start")
		require.Equal(t, 400*time.Millisecond, tenAfter(600*time.Millisecond))
		require.Equal(t, 900*time.Millisecond, tenAfter(time.Minute), "too late to catch up")
	})
}

func TestSpend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(100, Options{})
		for range 2 {
			start := time.Now()
			require.NoError(t, l.Spend(t.Context(), 200))
			require.Equal(t, 2*time.Second, time.Since(start))
			time.Sleep(time.Minute) // earns no credit
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, l.Spend(ctx, 200), context.DeadlineExceeded)
		require.ErrorIs(t, New(0, Options{}).Spend(ctx, 1), context.DeadlineExceeded)
	})
}
