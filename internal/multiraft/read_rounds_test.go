package multiraft

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/gather"
)

// Reads that arrive every 300 us share rounds, but never one that began before them.
func TestReadJoinsOnlyALaterRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reads, roundTrip = 100, 10 * time.Millisecond
		var rs readRounds
		rs.point.Window = time.Millisecond
		var rounds atomic.Int32
		var all sync.WaitGroup
		took, errs := make([]time.Duration, reads), make([]error, reads)
		for i := range reads {
			all.Go(func() {
				began := time.Now()
				errs[i] = rs.do(t.Context(), func(context.Context) error { rounds.Add(1); time.Sleep(roundTrip); return nil })
				took[i] = time.Since(began)
			})
			time.Sleep(300 * time.Microsecond)
		}
		all.Wait()
		require.NoError(t, errors.Join(errs...))
		require.Less(t, rounds.Load(), int32(reads/3))
		for _, d := range took {
			require.GreaterOrEqual(t, d, roundTrip)
			require.LessOrEqual(t, d, roundTrip+rs.point.Window)
		}
	})
}

func TestReadIsIndependentOfTheContextsInItsRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rs readRounds
		rs.point.Window = time.Millisecond
		rs.reads.Store(gather.Busy)
		timeouts := []time.Duration{time.Second, time.Minute, 500 * time.Millisecond} // the first opens the round
		var all sync.WaitGroup
		took, errs := make([]time.Duration, 3), make([]error, 3)
		for i, timeout := range timeouts {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				began := time.Now()
				errs[i] = rs.do(ctx, func(ctx context.Context) error {
					select {
					case <-ctx.Done():
						return ctx.Err()
					case <-time.After(2 * time.Second):
						return nil
					}
				})
				took[i] = time.Since(began)
			})
			synctest.Wait()
		}
		all.Wait()
		require.Equal(t, []error{context.DeadlineExceeded, nil, context.DeadlineExceeded}, errs)
		require.Equal(t, []time.Duration{time.Second, 3 * time.Second, 500 * time.Millisecond}, took)
	})
}
