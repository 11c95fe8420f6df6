package eventloop

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"strconv"
	"sync"
)

// maxQueuedRequests bounds the requests that wait for one book; further ones wait in their callers,
// until their ctx ends.
const maxQueuedRequests = 1024

// submitAgainMax is how often a request is handed in again after others have made the book fail.
const submitAgainMax = 3

// errEmpty is why the goroutine of an empty book ends.
var errEmpty = errors.New("nothing is in the book")

// shelf is the place of one book. Its goroutine alone uses the book, so the requests of a book are
// serial; those that wait while a commit is under way share the next one.
type shelf[R Round] struct {
	l      *Ledger[R]
	number int32

	ops chan *op[R] // requests; the goroutine receives
	// ready is closed by the goroutine once the book is open, done when the goroutine ends.
	ready, done chan struct{}
	cancel      context.CancelFunc

	mu  sync.Mutex
	err error // why it stops, the first reason; what requests get after done

	book Book[R] // the goroutine's own; nil until it is open
}

// op is one request to a book.
type op[R Round] struct {
	ctx context.Context
	// run decides and writes; what it captures may be read once done is closed.
	run func(R)
	// early says that the answer need not wait longer than until what run wrote is placed.
	early bool
	// done is closed when run has run and what it wrote is durable, or err says why not.
	done   chan struct{}
	err    error
	wrote  bool // it has records in the commit
	queued bool // it was handed in with the shelf
}

// Submit runs decide in the goroutine of a book and returns what it returned once what it wrote,
// and all that it saw, is durable. wrote reports whether it wrote anything. After
// Options.Unavailable, Elsewhere and ctx's error the outcome may be open. decide may run again after
// a failure that was not its own.
func Submit[R Round, T any](ctx context.Context, l *Ledger[R], number int32, decide func(R) (T, error)) (value T, wrote bool, err error) {
	return submit(ctx, l, number, false, decide)
}

// SubmitPlaced is Submit that may return earlier: once what this process appends from then on is
// durable only if what decide wrote is. It is for who appends to the same storage next.
func SubmitPlaced[R Round, T any](ctx context.Context, l *Ledger[R], number int32, decide func(R) (T, error)) (value T, wrote bool, err error) {
	return submit(ctx, l, number, true, decide)
}

func submit[R Round, T any](ctx context.Context, l *Ledger[R], number int32, early bool, decide func(R) (T, error)) (_ T, wrote bool, _ error) {
	var zero, value T
	var refused error
	for again := submitAgainMax; ; again-- {
		o := &op[R]{ctx: ctx, early: early, done: make(chan struct{}), run: func(r R) { value, refused = decide(r) }}
		s, err := l.shelf(number, o)
		if err != nil {
			return zero, false, err
		}
		ran, err := s.do(o)
		switch {
		case !ran && errors.Is(err, errEmpty), !ran && again > 0 && s.lost(err):
			continue // it is opened anew
		case err != nil:
			return zero, false, err
		case refused != nil:
			return zero, false, refused
		}
		return value, o.wrote, nil
	}
}

// do hands the request in and waits for it. If it returns the ctx's error the request may still
// take effect. It reports false if it has changed nothing and will not.
func (s *shelf[R]) do(o *op[R]) (ran bool, err error) {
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
		case <-o.done: // in the last round
			return o.err == nil || o.wrote, o.err
		default:
			return false, s.reason()
		}
	case <-o.ctx.Done():
		return true, o.ctx.Err()
	}
}

// stop makes the goroutine end; requests get reason from then on.
func (s *shelf[R]) stop(reason error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = reason
	}
	s.mu.Unlock()
	s.cancel()
}

func (s *shelf[R]) reason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// lost reports whether a request's error is that the book was open and then failed, rather than
// given up or closed. It waits until another can be opened.
func (s *shelf[R]) lost(err error) bool {
	if !errors.Is(err, s.l.opts.Unavailable) {
		return false
	}
	select {
	case <-s.ready:
		<-s.done // it ends with the commit that failed
		return true
	default:
		return false
	}
}

// run is the goroutine.
func (s *shelf[R]) run(ctx context.Context) {
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("leat", s.l.opts.Label, "partition", strconv.Itoa(int(s.number)))))
	s.l.mu.Lock()
	ended := s.l.ended[s.number]
	s.l.mu.Unlock()
	book, err := s.l.opts.Open(ctx, s.number, ended)
	if err != nil {
		err = s.failed("opening", err)
	} else {
		s.book = book
		close(s.ready)
		err = s.loop(ctx)
	}
	s.stop(err)
	if s.book != nil {
		s.book.Close()
	}
	s.l.remove(s) // before done: nobody starts another one while this one appends
	close(s.done)
}

// failed makes the error that requests get when the book's log fails.
func (s *shelf[R]) failed(doing string, err error) error {
	if errors.Is(err, s.l.opts.Elsewhere) {
		return err
	}
	return fmt.Errorf("%w: %s partition %d of %s: %w", s.l.opts.Unavailable, doing, s.number, s.l.opts.Topic, err)
}

// loop serves until the shelf is stopped, its log fails or the book is empty.
func (s *shelf[R]) loop(ctx context.Context) error {
	timer := s.l.opts.Clock.NewTimer(0) // at once: something may be due since the log was written
	defer timer.Stop()
	for {
		var first *op[R]
		select {
		case <-ctx.Done():
			return ctx.Err() // stop has set the reason
		case first = <-s.ops:
		case <-timer.C():
		case <-s.book.Wake():
		}
		if err := s.round(ctx, first); err != nil {
			if ctx.Err() == nil {
				s.l.opts.Failed(s.number, err)
			}
			return err
		}
		if len(s.ops) == 0 && s.book.Empty() {
			return errEmpty
		}
		timer.Stop()
		if due := s.book.Due(); !due.IsZero() {
			timer.Reset(max(0, due.Sub(s.l.steady())))
		}
	}
}

// round handles what is due and the requests that wait, first before the others, commits, and
// answers. An error says that the book may no longer be what the log says.
func (s *shelf[R]) round(ctx context.Context, first *op[R]) error {
	r := s.book.Begin()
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
		if err = s.book.Commit(ctx, r, func() { once.Do(func() { answer(early, nil) }) }); err != nil {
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
