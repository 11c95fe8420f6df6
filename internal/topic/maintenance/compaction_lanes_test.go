package maintenance

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
)

func TestCompactionLanesShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 20
		lanes, began := newCompactionLanes(rate, [2]int64{}), time.Now()
		var wg sync.WaitGroup
		spend := func(lane *compactionLane, bytes int64, wantSeconds float64) {
			wg.Go(func() {
				if err := lanes.spend(t.Context(), lane, bytes); err != nil {
					t.Error(err)
				}
				if took := time.Since(began).Seconds(); took < wantSeconds-0.1 || took > wantSeconds+0.1 {
					t.Errorf("%d bytes took %.2f s, want %.2f s", bytes, took, wantSeconds)
				}
			})
		}
		spend(&lanes.large, 8*rate, 11)
		spend(&lanes.small, 2*rate, 5)
		spend(&lanes.internal, rate, 1)
		wg.Wait()
	})
}

// Close cancels the context of a Compact call, which may be between two partitions.
func TestCompactReportsCloseBetweenPartitions(t *testing.T) {
	m := New(Options{Calls: calls.NewGate(func() error { return nil })})
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(engine.ErrClosed)
	ran, err := m.inLane(ctx, nil, &m.lanes.small, nil)
	require.False(t, ran)
	require.ErrorIs(t, err, engine.ErrClosed)
}
