package eventloop

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"strconv"
	"sync"
	"time"
)

// maxQueuedRequests is the capacity of a partition's request queue. When it is full, callers block
// until there is space or their ctx is done.
const maxQueuedRequests = 1024

// errEmpty stops the event loop of an empty state machine.
var errEmpty = errors.New("state machine is empty")

// partitionLoop is the event loop of one partition. Only its goroutine uses the state machine, so
// requests run serially. Requests that queue up during a commit share the next commit.
type partitionLoop[C Cycle] struct {
	rt     *Runtime[C]
	number int32

	ops chan *op[C] // request queue
	// ready is closed once the state machine is loaded, and done when the goroutine exits.
	ready, done chan struct{}
	cancel      context.CancelFunc

	mu  sync.Mutex
	err error // first reason for stopping; returned to requests after done

	machine StateMachine[C] // owned by the goroutine; nil until loaded
}

// mode selects when a request runs and when it gets its response.
type mode int8

const (
	modeDurable  mode = iota // see Submit
	modePlaced               // see SubmitPlaced
	modeDeferred             // see SubmitDeferred
)

// op is one request to a partition.
type op[C Cycle] struct {
	ctx context.Context
	// run handles the request and writes records. Variables that it captures may be read once done
	// is closed.
	run func(C)
	// done is closed once run has returned and its records are durable, or once err is set.
	done   chan struct{}
	err    error
	mode   mode
	wrote  bool // run wrote records
	queued bool // enqueued when the loop was created
}

func (o *op[C]) execute(cy C) {
	before := cy.Written()
	o.run(cy)
	o.wrote = cy.Written() > before
}

// respond completes the requests.
func respond[C Cycle](ops []*op[C], err error) {
	for _, o := range ops {
		o.err = err
		close(o.done)
	}
}

// do enqueues the request and waits for it. If it returns ctx's error, the request may still take
// effect. ran is false if the request has changed nothing and never will.
func (s *partitionLoop[C]) do(o *op[C]) (ran bool, err error) {
	if !o.queued {
		if err := o.ctx.Err(); err != nil {
			return false, err
		}
		select {
		case s.ops <- o:
		case <-s.done:
			return false, s.reason()
		case <-o.ctx.Done():
			return false, o.ctx.Err()
		}
	}
	select {
	case <-o.done:
		return o.err == nil || o.wrote, o.err
	case <-s.done:
		select {
		case <-o.done: // completed in the final cycle
			return o.err == nil || o.wrote, o.err
		default:
			return false, s.reason()
		}
	case <-o.ctx.Done():
		return true, o.ctx.Err()
	}
}

// stop tells the goroutine to exit. Later requests fail with reason.
func (s *partitionLoop[C]) stop(reason error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = reason
	}
	s.mu.Unlock()
	s.cancel()
}

func (s *partitionLoop[C]) reason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// failedAfterLoad reports whether err means that the partition failed after it was loaded, rather
// than being unloaded or closed. If so, it waits until the partition can be reloaded.
func (s *partitionLoop[C]) failedAfterLoad(err error) bool {
	if !errors.Is(err, s.rt.opts.Unavailable) {
		return false
	}
	select {
	case <-s.ready:
		<-s.done // the goroutine exits after the failed commit
		return true
	default:
		return false
	}
}

// run is the partition's goroutine.
func (s *partitionLoop[C]) run(ctx context.Context) {
	pprof.SetGoroutineLabels(pprof.WithLabels(s.rt.opts.Labels.With(ctx), pprof.Labels("leat", s.rt.opts.Label, "partition", strconv.Itoa(int(s.number)))))
	s.rt.mu.Lock()
	ended := s.rt.ended[s.number]
	s.rt.mu.Unlock()
	machine, err := s.rt.opts.Open(ctx, s.number, ended)
	if err != nil {
		err = s.failed("opening", err)
	} else {
		s.machine = machine
		close(s.ready)
		err = s.loop(ctx)
	}
	s.stop(err)
	if s.machine != nil {
		s.machine.Close()
	}
	s.rt.remove(s) // only after the last append, so that no successor runs concurrently, and before done
	close(s.done)
	if stopped := s.rt.opts.Stopped; stopped != nil {
		stopped(s.number)
	}
}

// failed wraps a log error for returning to requests.
func (s *partitionLoop[C]) failed(doing string, err error) error {
	if errors.Is(err, s.rt.opts.NotCoordinator) {
		return err
	}
	return fmt.Errorf("%w: %s partition %d of %s: %w", s.rt.opts.Unavailable, doing, s.number, s.rt.opts.Topic, err)
}

// loop serves requests until the partition is stopped, its log fails or the state machine is empty.
func (s *partitionLoop[C]) loop(ctx context.Context) error {
	timer := s.rt.opts.Clock.NewTimer(time.Hour) // set after each cycle
	defer timer.Stop()
	loaded := make(chan struct{}, 1) // work may have become due since the log was written
	loaded <- struct{}{}
	for {
		var first *op[C]
		select {
		case <-loaded:
		case <-ctx.Done():
			return ctx.Err() // stop has set the reason
		case first = <-s.ops:
		case <-timer.C():
		case <-s.machine.Wake():
		}
		if err := s.cycle(ctx, first); err != nil {
			if ctx.Err() == nil && !errors.Is(err, ErrLeaderChange) {
				s.rt.opts.Failed(s.number, err)
			}
			return err
		}
		if len(s.ops) == 0 && s.machine.Empty() {
			return errEmpty
		}
		timer.Stop()
		if due := s.machine.Due(); !due.IsZero() {
			timer.Reset(max(0, due.Sub(s.rt.opts.Now())))
		}
	}
}

// cycle runs due work and the queued requests, starting with first, then commits and sends the
// responses. An error means that the state may no longer match the log.
func (s *partitionLoop[C]) cycle(ctx context.Context, first *op[C]) error {
	cy := s.machine.Begin()
	var ops, early, deferred []*op[C]
	for o := first; o != nil; {
		switch err := o.ctx.Err(); {
		case err != nil:
			o.err = err
			close(o.done)
		case o.mode == modeDeferred:
			deferred = append(deferred, o)
		case o.mode == modePlaced:
			o.execute(cy)
			early = append(early, o)
		default:
			o.execute(cy)
			ops = append(ops, o)
		}
		o = nil
		if !cy.Full() && len(ops)+len(early)+len(deferred) < maxQueuedRequests {
			select {
			case o = <-s.ops:
			default:
			}
		}
	}

	var err error
	if len(early) == 0 {
		err = s.commit(ctx, cy, func() {})
	} else {
		var once sync.Once
		err = s.commit(ctx, cy, func() { once.Do(func() { respond(early, nil) }) })
		once.Do(func() { respond(early, err) })
	}
	respond(ops, err)
	if err != nil {
		return err // the deferred requests have not run, and are resubmitted
	}
	if finish := s.rt.opts.Finish; finish != nil {
		finish(cy)
	}
	return s.runDeferred(ctx, cy, deferred)
}

// runDeferred runs and commits the requests that were deferred until after a cycle, in as many
// cycles as their size requires.
func (s *partitionLoop[C]) runDeferred(ctx context.Context, after C, ops []*op[C]) error {
	for len(ops) > 0 {
		cy := s.rt.opts.BeginDeferred(after)
		var waiting []*op[C]
		for ; len(ops) > 0 && !cy.Full(); ops = ops[1:] {
			o := ops[0]
			o.execute(cy)
			if o.wrote {
				waiting = append(waiting, o)
			} else {
				close(o.done) // it observed only durable state
			}
		}
		err := s.commit(ctx, cy, func() {})
		respond(waiting, err)
		if err != nil {
			return err
		}
	}
	return nil
}

// commit makes a cycle's records, if any, durable. It returns the error for the cycle's requests.
func (s *partitionLoop[C]) commit(ctx context.Context, cy C, placed func()) error {
	if cy.Written() == 0 {
		return nil
	}
	switch err := s.machine.Commit(ctx, cy, placed); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return s.reason() // unloaded or closed meanwhile
	default:
		return s.failed("appending to", err)
	}
}
