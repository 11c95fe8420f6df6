package replicationtest

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// TestPowerLossDuringFirstStart checks that a node reopens after losing power at any of its first
// 42 fsyncs.
func TestPowerLossDuringFirstStart(t *testing.T) {
	quiet := leattest.WithConfig(func(cfg *leat.Config) { cfg.Logger = slog.New(slog.DiscardHandler) })
	for seed := range testenv.Size[uint64](1, 4) {
		for at := 1; at <= 42; at++ { // the Raft library creates its files about five fsyncs before the last
			t.Run(fmt.Sprintf("seed %d fsync %d", seed, at), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c := newMachines(t, 1, WithSeed(100*seed+uint64(at)), leattest.WithoutLeakCheck(), quiet)
					c.sim.Disk(1).AtSync(at, func() { c.Crash(50, 1) })
					if err := c.sim.TryStart(1); !errors.Is(err, simcluster.ErrLostPower) {
						t.Fatalf("the first start ended before that fsync: %v", err)
					}
					c.Start(1)
				})
			})
		}
	}
}
