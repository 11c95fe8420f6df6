package detach

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// idleMax is how long a worker outlives its last operation, at most.
const idleMax = time.Second

// Pool runs operations on reused goroutines. It has at most one for each concurrent caller and each abandoned
// operation, and none while it is idle. It is safe for concurrent use.
//
// A nil or closed Pool runs operations on the caller's goroutine.
type Pool struct {
	labels  *goroutine.Labels
	logger  *slog.Logger
	workers sync.WaitGroup

	mu        sync.Mutex
	idle      []*worker   // the most recently used is last
	dismissal *time.Timer // calls dismiss; nil only if idle is empty
	abandoned []*worker   // in the order of their serials
	serial    uint64      // of the last abandoned worker
	closed    bool
}

// worker is a goroutine of a Pool. A caller owns it from take until it returns or abandons it.
type worker struct {
	ops  chan func() error // capacity 1; closed by the owner to end the goroutine
	done chan struct{}     // capacity 1; under Pool.mu, signaled after an operation, or closed after an abandoned one
	end  ending

	// These are guarded by Pool.mu.
	id     goroutine.ID
	lane   any // not nil once abandoned
	serial uint64
}

// NewPool returns a Pool, which must be closed.
func NewPool(labels *goroutine.Labels, logger *slog.Logger) *Pool {
	return &Pool{labels: labels, logger: logger}
}

// Do runs op and returns its error. If ctx has been done for Grace, it abandons op, and returns an error that matches
// ErrOutcomeUnknown and the error of ctx. The caller must then leave alone whatever op uses.
//
// op starts only after the abandoned operations of its lane, which is any comparable value except nil. So a late
// write cannot overtake its retry, and a hung disk does not accumulate goroutines. If ctx ends before that, op
// never runs, and Do returns just the error of ctx.
func (p *Pool) Do(ctx context.Context, lane any, op func() error) error {
	if p == nil {
		return op()
	}
	w, err := p.take(ctx, lane)
	if err != nil {
		return err
	}
	if w == nil {
		return op()
	}
	w.ops <- op
	if err := Wait(ctx, w.done); err != nil && p.abandon(w, lane) {
		return Abandon("the disk", err, w.done)
	}
	err = w.end.replay()
	p.put(w)
	return err
}

// Get is Do for an operation with a result, which is zero if the operation was abandoned.
func Get[T any](ctx context.Context, p *Pool, lane any, op func() (T, error)) (result T, err error) {
	results := make(chan T, 1)
	err = p.Do(ctx, lane, func() error {
		v, err := op()
		results <- v
		return err
	})
	if Abandoned(err) == nil && len(results) > 0 {
		result = <-results
	}
	return result, err
}

// take waits for the lane, and returns a worker, or nil if the caller is to run the operation.
func (p *Pool) take(ctx context.Context, lane any) (*worker, error) {
	canEnd := ctx.Done() != nil
	p.mu.Lock()
	for upTo := p.serial; ; {
		earlier := p.earlierLocked(lane, upTo)
		if earlier == nil {
			break
		}
		p.mu.Unlock()
		select {
		case <-earlier.done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		p.mu.Lock()
	}
	defer p.mu.Unlock()
	if !canEnd || p.closed {
		return nil, nil
	}
	if n := len(p.idle); n > 0 {
		w := p.idle[n-1]
		p.idle = p.idle[:n-1]
		return w, nil
	}
	w := &worker{ops: make(chan func() error, 1), done: make(chan struct{}, 1)}
	p.workers.Go(func() { p.work(w) })
	return w, nil
}

// earlierLocked returns the last abandoned worker of a lane up to a serial, or nil. It returns nil to an abandoned
// worker of the lane, whose hook has called the Log. A busy program has thousands of them, and as many waiting callers.
func (p *Pool) earlierLocked(lane any, upTo uint64) (earlier *worker) {
	if len(p.abandoned) == 0 {
		return nil
	}
	self := goroutine.Current() // slow on some platforms
	for _, w := range p.abandoned {
		switch {
		case w.lane != lane:
		case w.id == self:
			return nil
		case w.serial <= upTo:
			earlier = w
		}
	}
	return earlier
}

func (p *Pool) work(w *worker) {
	p.labels.Set(goroutine.Call)
	p.mu.Lock()
	w.id = goroutine.Current()
	p.mu.Unlock()
	for op := range w.ops {
		w.end.run(op, func() bool { return p.deliver(w) })
	}
}

// deliver ends an operation, and reports whether its caller is still waiting.
func (p *Pool) deliver(w *worker) bool {
	p.mu.Lock()
	waiting := w.lane == nil
	if !waiting || !w.end.returned { // the caller will not call put
		close(w.ops)
	}
	if waiting {
		w.done <- struct{}{}
	} else {
		p.abandoned = slices.DeleteFunc(p.abandoned, func(other *worker) bool { return other == w })
		close(w.done)
	}
	p.mu.Unlock()
	if !waiting {
		p.logger.Info("abandoned disk operation ended", "err", w.end.err)
	}
	return waiting
}

// abandon gives up a worker. It returns false if the operation has ended after all.
func (p *Pool) abandon(w *worker, lane any) bool {
	p.mu.Lock()
	if len(w.done) > 0 {
		p.mu.Unlock()
		<-w.done
		return false
	}
	p.serial++
	w.lane, w.serial, p.abandoned = lane, p.serial, append(p.abandoned, w)
	if len(p.abandoned) == 1 { // the logger may write to the same disk, so the caller must not wait for it
		p.workers.Go(func() {
			p.labels.Set(goroutine.Call)
			p.logger.Warn("disk operation outlasted its context; it continues in the background")
		})
	}
	p.mu.Unlock()
	return true
}

// put makes a worker available again.
func (p *Pool) put(w *worker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		close(w.ops)
		return
	}
	p.idle = append(p.idle, w)
	if p.dismissal == nil {
		p.dismissal = time.AfterFunc(idleMax, p.dismiss)
	}
}

// dismiss ends the idle workers.
func (p *Pool) dismiss() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.idle {
		close(w.ops)
	}
	if p.dismissal != nil {
		p.dismissal.Stop()
	}
	p.idle, p.dismissal = nil, nil
}

// Close waits for all operations, including the abandoned ones. It is idempotent.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.dismiss()
	p.workers.Wait()
}

// Abandon returns the error for an operation that continues outside a Pool, and is waiting for what. See Abandoned.
func Abandon(what string, cause error, done <-chan struct{}) error {
	return &abandonedError{what, cause, done}
}

type abandonedError struct {
	what  string
	cause error
	done  <-chan struct{}
}

func (e *abandonedError) Error() string {
	return fmt.Sprintf("%v: still waiting for %s: %v", ErrOutcomeUnknown, e.what, e.cause)
}

func (e *abandonedError) Unwrap() []error { return []error{ErrOutcomeUnknown, e.cause} }

// Abandoned returns nil unless err says that an operation was abandoned. The channel is closed when that
// operation ends.
func Abandoned(err error) <-chan struct{} {
	if e, ok := errors.AsType[*abandonedError](err); ok {
		return e.done
	}
	return nil
}
