package worker

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// callContext is the context of a call of Work's function. It creates the underlying context and its timer on first
// use, because they would otherwise halve the throughput of short jobs.
type callContext struct {
	values   context.Context // never canceled
	deadline time.Time       // zero if there is none

	mu       sync.Mutex
	inner    context.Context // nil until the first use
	end      func(cause error)
	canceled error // the cause of a cancellation before the first use
}

func (c *callContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }
func (c *callContext) Done() <-chan struct{}       { return c.use().Done() }
func (c *callContext) Err() error                  { return c.use().Err() }
func (c *callContext) Value(key any) any           { return c.use().Value(key) }

func (c *callContext) use() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inner != nil {
		return c.inner
	}
	ctx, cancel := context.WithCancelCause(c.values)
	c.inner, c.end = ctx, cancel
	if c.canceled != nil {
		cancel(c.canceled)
	} else if !c.deadline.IsZero() {
		ctx, stop := context.WithDeadlineCause(ctx, c.deadline, errJobTimeout)
		c.inner, c.end = ctx, func(cause error) { cancel(cause); stop() }
	}
	return c.inner
}

// cancel is a context.CancelCauseFunc.
func (c *callContext) cancel(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inner == nil {
		c.canceled = cmp.Or(c.canceled, cause, context.Canceled)
	} else {
		c.end(cause)
	}
}

// cause is like context.Cause, but does not count as a use. Before the first use, it ignores the deadline.
func (c *callContext) cause() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inner == nil {
		return c.canceled
	}
	return context.Cause(c.inner)
}
