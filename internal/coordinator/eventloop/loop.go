package eventloop

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"strconv"
	"sync"
)

// maxQueuedRequests is the capacity of a partition's request queue. When it is full, callers block
// until there is space or their ctx is done.
const maxQueuedRequests = 1024

// maxResubmits limits how often a request is resubmitted after another request's commit failed.
const maxResubmits = 3

// errEmpty stops the event loop of an empty state machine.
var errEmpty = errors.New("state machine is empty")

// partitionLoop is the event loop of one partition. Only its goroutine uses the state machine, so
// requests run serially. Requests that queue up during a commit share the next commit.
type partitionLoop[R Round] struct {
	rt     *Runtime[R]
	number int32

	ops chan *op[R] // request queue
	// ready is closed once the state machine is loaded, and done when the goroutine exits.
	ready, done chan struct{}
	cancel      context.CancelFunc

	mu  sync.Mutex
	err error // first reason for stopping; returned to requests after done

	machine StateMachine[R] // owned by the goroutine; nil until loaded
}

// op is one request to a partition.
type op[R Round] struct {
	ctx context.Context
	// run handles the request and writes records. Variables that it captures may be read once done
	// is closed.
	run func(R)
	// early allows a response as soon as the records are ordered in storage; see SubmitPlaced.
	early bool
	// done is closed once run has returned and its records are durable, or once err is set.
	done   chan struct{}
	err    error
	wrote  bool // run wrote records
	queued bool // enqueued when the loop was created
}

// Submit runs decide on the partition's goroutine. It returns decide's result once the records it
// wrote, and all state it observed, are durable. wrote reports whether it wrote any records. After
// Options.Unavailable, Elsewhere or ctx's error the outcome may be unknown. decide may run again
// after a failure caused by another request.
func Submit[R Round, T any](ctx context.Context, l *Runtime[R], number int32, decide func(R) (T, error)) (value T, wrote bool, err error) {
	return submit(ctx, l, number, false, decide)
}

// SubmitPlaced is like Submit but may return as soon as the records are ordered in storage, meaning
// that later appends by this process are durable only if these records are. It is for callers that
// append to the same storage next.
func SubmitPlaced[R Round, T any](ctx context.Context, l *Runtime[R], number int32, decide func(R) (T, error)) (value T, wrote bool, err error) {
	return submit(ctx, l, number, true, decide)
}

func submit[R Round, T any](ctx context.Context, l *Runtime[R], number int32, early bool, decide func(R) (T, error)) (_ T, wrote bool, _ error) {
	var zero, value T
	var refused error
	for again := maxResubmits; ; again-- {
		o := &op[R]{ctx: ctx, early: early, done: make(chan struct{}), run: func(r R) { value, refused = decide(r) }}
		s, err := l.loopFor(number, o)
		if err != nil {
			return zero, false, err
		}
		ran, err := s.do(o)
		switch {
		case !ran && errors.Is(err, errEmpty), !ran && again > 0 && s.failedAfterLoad(err):
			continue // reload the partition
		case err != nil:
			return zero, false, err
		case refused != nil:
			return zero, false, refused
		}
		return value, o.wrote, nil
	}
}

// do enqueues the request and waits for it. If it returns ctx's error, the request may still take
// effect. ran is false if the request has changed nothing and never will.
func (s *partitionLoop[R]) do(o *op[R]) (ran bool, err error) {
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
		case <-o.done: // completed in the final round
			return o.err == nil || o.wrote, o.err
		default:
			return false, s.reason()
		}
	case <-o.ctx.Done():
		return true, o.ctx.Err()
	}
}

// stop tells the goroutine to exit. Later requests fail with reason.
func (s *partitionLoop[R]) stop(reason error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = reason
	}
	s.mu.Unlock()
	s.cancel()
}

func (s *partitionLoop[R]) reason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// failedAfterLoad reports whether err means that the partition failed after it was loaded, rather
// than being unloaded or closed. If so, it waits until the partition can be reloaded.
func (s *partitionLoop[R]) failedAfterLoad(err error) bool {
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
func (s *partitionLoop[R]) run(ctx context.Context) {
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("leat", s.rt.opts.Label, "partition", strconv.Itoa(int(s.number)))))
	s.rt.mu.Lock()
	ended := s.rt.ended[s.number]
	s.rt.mu.Unlock()
	book, err := s.rt.opts.Open(ctx, s.number, ended)
	if err != nil {
		err = s.failed("opening", err)
	} else {
		s.machine = book
		close(s.ready)
		err = s.loop(ctx)
	}
	s.stop(err)
	if s.machine != nil {
		s.machine.Close()
	}
	s.rt.remove(s) // only after the last append, so that no successor runs concurrently, and before done
	close(s.done)
}

// failed wraps a log error for returning to requests.
func (s *partitionLoop[R]) failed(doing string, err error) error {
	if errors.Is(err, s.rt.opts.Elsewhere) {
		return err
	}
	return fmt.Errorf("%w: %s partition %d of %s: %w", s.rt.opts.Unavailable, doing, s.number, s.rt.opts.Topic, err)
}

// loop serves requests until the partition is stopped, its log fails or the state machine is empty.
func (s *partitionLoop[R]) loop(ctx context.Context) error {
	timer := s.rt.opts.Clock.NewTimer(0) // fire immediately: work may have become due since the log was written
	defer timer.Stop()
	for {
		var first *op[R]
		select {
		case <-ctx.Done():
			return ctx.Err() // stop has set the reason
		case first = <-s.ops:
		case <-timer.C():
		case <-s.machine.Wake():
		}
		if err := s.round(ctx, first); err != nil {
			if ctx.Err() == nil {
				s.rt.opts.Failed(s.number, err)
			}
			return err
		}
		if len(s.ops) == 0 && s.machine.Empty() {
			return errEmpty
		}
		timer.Stop()
		if due := s.machine.Due(); !due.IsZero() {
			timer.Reset(max(0, due.Sub(s.rt.steady())))
		}
	}
}

// round runs due work and the queued requests, starting with first, then commits and sends the
// responses. An error means that the state may no longer match the log.
func (s *partitionLoop[R]) round(ctx context.Context, first *op[R]) error {
	r := s.machine.Begin()
	var ops, early []*op[R]
	for o := first; o != nil; {
		if err := o.ctx.Err(); err != nil {
			o.err = err
			close(o.done)
		} else {
			before := r.Written()
			o.run(r)
			o.wrote = r.Written() > before
			if o.early {
				early = append(early, o)
			} else {
				ops = append(ops, o)
			}
		}
		if o = nil; !r.Full() && len(ops)+len(early) < maxQueuedRequests {
			select {
			case o = <-s.ops:
			default:
			}
		}
	}

	var once sync.Once
	answer := func(ops []*op[R], err error) {
		for _, o := range ops {
			o.err = err
			close(o.done)
		}
	}
	var err error
	if r.Written() > 0 {
		if err = s.machine.Commit(ctx, r, func() { once.Do(func() { answer(early, nil) }) }); err != nil {
			err = s.failed("appending to", err)
			if ctx.Err() != nil {
				err = s.reason() // unloaded or closed meanwhile
			}
		}
	}
	once.Do(func() { answer(early, err) })
	answer(ops, err)
	return err
}
