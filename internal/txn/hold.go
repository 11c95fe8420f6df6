package txn

import (
	"context"
	"time"
)

// HoldMax is how long a Hold lasts unless it is asked for again: who dies meanwhile stops nothing.
const HoldMax = time.Second

// hold is for how long commits wait.
type hold struct {
	until time.Time     // by Coordinator.steady
	over  chan struct{} // closed when another hold, or none, takes its place
}

// Hold has each End that comes from now on wait until HoldMax from now before it commits; false lets all go on.
// Aborts do not wait. Who copies a cluster finds a moment without a commit that way.
func (c *Coordinator) Hold(on bool) {
	var next *hold
	if on {
		next = &hold{until: c.steady().Add(HoldMax), over: make(chan struct{})}
	}
	if last := c.held.Swap(next); last != nil {
		close(last.over)
	}
}

// awaitRelease returns when no Hold is in force, or ctx has ended.
func (c *Coordinator) awaitRelease(ctx context.Context) {
	for {
		h := c.held.Load()
		if h == nil {
			return
		}
		left := h.until.Sub(c.steady())
		if left <= 0 {
			return
		}
		timer := c.opts.Clock.NewTimer(left)
		select {
		case <-timer.C():
		case <-h.over:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}
