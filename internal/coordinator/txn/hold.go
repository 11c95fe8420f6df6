package txn

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// HoldMax is how long a Hold lasts unless it is asked for again: who dies meanwhile stops nothing.
const HoldMax = time.Second

// Gate is where commits wait while who makes a backup looks for a moment without one. Its methods may be
// called concurrently.
type Gate struct {
	clock  base.Clock
	steady func() time.Time     // clock's, see base.Steady
	held   atomic.Pointer[hold] // nil: commits do not wait
}

// hold is for how long commits wait.
type hold struct {
	until time.Time     // by Gate.steady
	over  chan struct{} // closed when another hold, or none, takes its place
}

// NewGate returns one that is open.
func NewGate(clock base.Clock) *Gate { return &Gate{clock: clock, steady: base.Steady(clock)} }

// Hold has each Pass that comes from now on wait until HoldMax from now; false lets all go on.
func (g *Gate) Hold(on bool) {
	var next *hold
	if on {
		next = &hold{until: g.steady().Add(HoldMax), over: make(chan struct{})}
	}
	if last := g.held.Swap(next); last != nil {
		close(last.over)
	}
}

// Pass returns when no Hold is in force, or with ctx's error if that ends while one is.
func (g *Gate) Pass(ctx context.Context) error {
	for {
		h := g.held.Load()
		if h == nil {
			return nil
		}
		left := h.until.Sub(g.steady())
		if left <= 0 {
			return nil
		}
		timer := g.clock.NewTimer(left)
		select {
		case <-timer.C():
		case <-h.over:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
	}
}

// Hold is Gate.Hold for each End that commits. Aborts do not wait.
func (c *Coordinator) Hold(on bool) { c.gate.Hold(on) }
