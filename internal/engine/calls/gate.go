// Package calls tracks the calls and background goroutines of a Log, so that Close can reject new ones and wait
// for the others.
//
// A Log closes in steps, and a [Gate] has a context for each: Stopping, then Draining, then Context.
package calls

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
)

// Gate admits calls until its Log closes. It is safe for concurrent use.
type Gate struct {
	// Offload runs the parts of calls that wait for the disk. It may be nil, and is set before the first call.
	Offload *detach.Pool

	// Outages implements OnOutage for a dialed Log, and is otherwise nil. It is set before the first call.
	Outages func(giveUp func(cause error)) (stop func())

	failure func() error

	stopping, draining, running context.Context
	stop                        context.CancelCauseFunc
	endDrain, cancel            context.CancelFunc
	background                  sync.WaitGroup

	mu      sync.Mutex
	stopped bool
	calls   sync.WaitGroup // none starts once stopped is set
}

// NewGate returns an open Gate. While failure returns an error, Begin returns that error.
func NewGate(failure func() error) *Gate {
	g := &Gate{failure: failure}
	g.running, g.cancel = context.WithCancel(context.Background())
	g.stopping, g.stop = context.WithCancelCause(context.Background())
	g.draining, g.endDrain = context.WithCancel(g.running)
	return g
}

// Begin admits a call. If it returns nil, the caller must call End.
func (g *Gate) Begin(ctx context.Context) error {
	if err := ContextError(ctx); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return engine.ErrClosed
	}
	if err := g.failure(); err != nil {
		return err
	}
	g.calls.Add(1)
	return nil
}

// End ends a call that Begin has admitted.
func (g *Gate) End() { g.calls.Done() }

// Continue runs fn on a new goroutine, as part of a call that is in flight.
func (g *Gate) Continue(fn func()) { g.calls.Go(fn) }

// Go runs fn on a background goroutine. fn must return when Context is canceled.
func (g *Gate) Go(fn func()) { g.background.Go(fn) }

// Every calls fn on a background goroutine, waiting d before each call, until Context is canceled. The first timer is
// running when Every returns. The goroutine calls label first.
func (g *Gate) Every(clock base.Clock, d time.Duration, label func(), fn func(ctx context.Context)) {
	timer := clock.NewTimer(d)
	g.Go(func() {
		defer timer.Stop()
		label()
		for {
			select {
			case <-timer.C():
			case <-g.running.Done():
				return
			}
			fn(g.running)
			timer.Reset(d)
		}
	})
}

// Stopping is canceled, with the cause engine.ErrClosed, when Begin starts to reject calls.
func (g *Gate) Stopping() context.Context { return g.stopping }

// Draining is canceled when the producers' time to flush has expired, or with Context at the latest.
func (g *Gate) Draining() context.Context { return g.draining }

// Context is canceled once the Log has closed its clients.
func (g *Gate) Context() context.Context { return g.running }

// OnOutage is for a caller that is stopping, and so must not wait long for the server of a dialed Log. It calls giveUp, on
// another goroutine, once that server has been unreachable for a few seconds. The cause matches engine.ErrUnavailable.
// The caller must call stop, which waits for giveUp.
func (g *Gate) OnOutage(giveUp func(cause error)) (stop func()) {
	if g.Outages == nil {
		return func() {}
	}
	return g.Outages(giveUp)
}

// Stop makes Begin reject calls.
func (g *Gate) Stop() {
	g.mu.Lock()
	g.stopped = true
	g.mu.Unlock()
	g.stop(engine.ErrClosed)
}

// EndDrain cancels Draining.
func (g *Gate) EndDrain() { g.endDrain() }

// Wait waits for the calls. Stop must have been called.
func (g *Gate) Wait() { g.calls.Wait() }

// Close cancels Context, and waits for the goroutines and calls. Stop must have been called.
func (g *Gate) Close() {
	g.cancel()
	g.background.Wait()
	g.calls.Wait()
	if g.Offload != nil {
		g.Offload.Close()
	}
}

// ContextError returns ctx.Err(), or a ConfigError if ctx is nil.
func ContextError(ctx context.Context) error {
	if ctx == nil {
		return &engine.ConfigError{Property: "ctx", Value: "nil", Rule: "must not be nil"}
	}
	return ctx.Err()
}

// ErrClosing is the cause of a context that Log.Close has canceled.
var ErrClosing = fmt.Errorf("%w", engine.ErrClosed)

// UntilStopping returns a context that also ends with Stopping, for a call that could wait without a limit. Pass the call's error
// to done, and return its result.
func (g *Gate) UntilStopping(ctx context.Context) (_ context.Context, done func(error) error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(g.stopping, func() { cancel(ErrClosing) })
	return ctx, func(err error) error {
		stop()
		defer cancel(nil)
		return ClosedError(ctx, err)
	}
}

// ClosedError returns ErrClosed in place of the error of a context that Log.Close has canceled.
func ClosedError(ctx context.Context, err error) error {
	if !errors.Is(err, context.Canceled) || context.Cause(ctx) != ErrClosing {
		return err
	}
	if errors.Is(err, engine.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, engine.ErrClosed)
	}
	return engine.ErrClosed
}
