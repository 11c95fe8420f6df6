package txn

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// HoldMax is how long a Hold lasts unless it is renewed, so that a crashed caller cannot block
// commits.
const HoldMax = time.Second

// Gate pauses commits while a backup waits for a moment with no commit in flight. It is safe for
// concurrent use.
type Gate struct {
	clock  base.Clock
	steady func() time.Time     // monotonic time of clock; see base.Steady
	held   atomic.Pointer[hold] // nil if commits are not paused
}

// hold is one period during which commits are paused.
type hold struct {
	until time.Time     // measured by Gate.steady
	over  chan struct{} // closed when the hold is replaced or released
}

// NewGate returns an open Gate.
func NewGate(clock base.Clock) *Gate { return &Gate{clock: clock, steady: base.Steady(clock)} }

// Hold(true) blocks calls of Wait for HoldMax from now. Hold(false) releases them.
func (g *Gate) Hold(on bool) {
	var next *hold
	if on {
		next = &hold{until: g.steady().Add(HoldMax), over: make(chan struct{})}
	}
	if last := g.held.Swap(next); last != nil {
		close(last.over)
	}
}

// Wait blocks while a Hold is in effect. It returns ctx's error if ctx is done first.
func (g *Gate) Wait(ctx context.Context) error {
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

// Hold applies Gate.Hold to End calls that commit. Aborts are not paused.
func (c *Coordinator) Hold(on bool) { c.gate.Hold(on) }
