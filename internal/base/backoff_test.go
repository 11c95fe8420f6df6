package base

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// An elapsed wait doubles the delay. Early wakeups do not, however many there are.
func TestBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unit = 20 * time.Millisecond
		b := NewBackoff(SystemClock{}, unit, 10*unit)
		require.True(t, b.First())
		waited := func(early <-chan struct{}) time.Duration {
			begin := time.Now()
			require.NoError(t, b.Wait(t.Context(), early))
			require.False(t, b.First())
			return time.Since(begin)
		}
		wakeup := make(chan struct{})
		close(wakeup)
		for range 50 {
			require.Zero(t, waited(wakeup))
		}
		for _, want := range []time.Duration{1, 2, 4, 8, 10, 10} {
			require.InDelta(t, want*unit, waited(nil), float64(want*unit)/4)
		}
		b.Reset()
		require.True(t, b.First())
		require.InDelta(t, unit, waited(nil), float64(unit)/4)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, b.Wait(ctx, nil), context.Canceled)
	})
}
