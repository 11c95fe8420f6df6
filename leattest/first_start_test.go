package leattest

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/leatlog/leat"
)

// TestPowerLossAtTheFirstStart: a node opens again, at whichever of its first 42 fsyncs the power went.
func TestPowerLossAtTheFirstStart(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts 168 nodes twice each, 42 at a time")
	}
	quiet := WithConfig(func(cfg *leat.Config) { cfg.Logger = slog.New(slog.DiscardHandler) })
	for seed := range uint64(4) {
		var all sync.WaitGroup
		for at := 1; at <= 42; at++ { // the Raft library makes its files some five before
			all.Go(func() { // t.Parallel would wait for processors, and nodes wait for elections
				t.Run(fmt.Sprintf("seed %d fsync %d", seed, at), func(t *testing.T) {
					c := newMachines(t, 1, WithSeed(100*seed+uint64(at)), WithoutLeakCheck(), quiet)
					c.node(1).disk.AtSync(at, func() { c.Crash(50, 1) })
					if err := c.startAll([]int{1}); !errors.Is(err, errLostPower) {
						t.Fatalf("the first start ended before that fsync: %v", err)
					}
					c.Start(1)
				})
			})
		}
		all.Wait()
	}
}
