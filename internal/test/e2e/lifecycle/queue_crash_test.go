package lifecycle

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/queuetest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// TestQueuePowerLoss cuts the power of a standalone Log at seeded fsyncs while it runs a queue.
func TestQueuePowerLoss(t *testing.T) {
	t.Parallel()
	for _, seed := range shutdownSeeds() {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng, disk := rand.New(rand.NewPCG(seed, 0)), faultdisk.New(seed)
				boot := func() *leat.Log {
					l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "/leat", MemTableBytes: 1 << 20,
						Groups: leat.GroupsConfig{OffsetsPartitions: 1}}, seam.Machine{FS: disk.FS()}))
					require.NoError(t, err)
					return l
				}
				var killed sync.Map
				queue := queuetest.New(seed, func(l *leat.Log) bool { _, ok := killed.Load(l); return ok })
				l := boot()
				require.NoError(t, queue.Create(t.Context(), l))
				for range testenv.Size(8, 40) {
					ctx, cancel := context.WithCancel(t.Context())
					unsynced := 50 * rng.IntN(3)
					disk.AtSync(1+rng.IntN(150), func() {
						killed.Store(l, nil)
						disk.Crash(unsynced)
						cancel()
					})
					var clients sync.WaitGroup
					for _, call := range []func() error{
						func() error { return queue.Produce(ctx, l, 5) },
						func() error { return queue.Work(ctx, l, func() {}) },
						func() error { return queue.Take(ctx, l, func() {}) },
						func() error { return queue.Redrive(ctx, l) },
					} {
						clients.Go(func() {
							for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
								_ = call() // the workload records the results
							}
						})
					}
					clients.Wait()
					_ = l.Close() // its disk is gone
					l = boot()
				}
				defer func() { require.NoError(t, l.Close()) }()
				finishQueue(t, queue, l)
			})
		})
	}
}

// finishQueue runs the remaining jobs of a workload, and checks its history.
func finishQueue(t *testing.T, queue *queuetest.Workload, l *leat.Log) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*shutdownHang)
	defer cancel()
	report, err := queue.Finish(ctx, l)
	require.NoError(t, err)
	require.Positive(t, report.Effects, "%+v", report)
	t.Logf("%+v", report)
}
