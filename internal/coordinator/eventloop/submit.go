package eventloop

import (
	"context"
	"errors"
)

// maxResubmits limits how often a request is resubmitted after another request's commit failed.
const maxResubmits = 3

// Submit runs decide on the partition's goroutine. It returns decide's result once the records it
// wrote, and all state it observed, are durable. wrote reports whether it wrote any records. After
// Options.Unavailable, NotCoordinator or ctx's error the outcome may be unknown. decide may run
// again after a failure caused by another request.
func Submit[C Cycle, T any](ctx context.Context, l *Runtime[C], number int32, decide func(C) (T, error)) (value T, wrote bool, err error) {
	value, wrote, _, err = submit(ctx, l, number, modeDurable, decide)
	return value, wrote, err
}

// SubmitPlaced is like Submit but may return as soon as the records are ordered in storage, meaning
// that later appends by this process are durable only if these records are. It is for callers that
// append to the same storage next.
func SubmitPlaced[C Cycle, T any](ctx context.Context, l *Runtime[C], number int32, decide func(C) (T, error)) (value T, wrote bool, err error) {
	value, wrote, _, err = submit(ctx, l, number, modePlaced, decide)
	return value, wrote, err
}

// SubmitDeferred is like Submit for records that the log may reject. decide runs once the other
// requests of its cycle are durable, in a cycle from Options.BeginDeferred. It must not change the
// state: StateMachine.Commit applies the records that the log accepted.
func SubmitDeferred[C Cycle, T any](ctx context.Context, l *Runtime[C], number int32, decide func(C) (T, error)) (T, error) {
	value, _, _, err := submit(ctx, l, number, modeDeferred, decide)
	return value, err
}

// Future is a response that the state machine may complete in a later cycle.
type Future interface {
	// Done returns a channel that is closed once the response is complete.
	Done() <-chan struct{}
}

// Await is like Submit, and then waits until the Future is complete, ctx is done, or the partition
// is unloaded or fails. Canceling ctx does not undo the request.
func Await[C Cycle, F Future](ctx context.Context, l *Runtime[C], number int32, decide func(C) (F, error)) (F, error) {
	var zero F
	future, _, s, err := submit(ctx, l, number, modeDurable, decide)
	if err != nil {
		return zero, err
	}
	select {
	case <-future.Done():
		return future, nil
	case <-ctx.Done():
		return zero, ctx.Err()
	case <-s.done:
	}
	select {
	case <-future.Done(): // completed in the final cycle
		return future, nil
	default:
		return zero, s.reason()
	}
}

// Notify enqueues run ahead of all later requests, and does not wait for it to run. It blocks while
// the queue is full. If the partition is neither loaded nor loading, or stops first, run is dropped.
func (l *Runtime[C]) Notify(number int32, run func(C)) {
	if s := l.running(number); s != nil {
		select {
		case s.ops <- &op[C]{ctx: l.ctx, done: make(chan struct{}), run: run}:
		case <-s.done:
		}
	}
}

// submit also returns the event loop that ran decide.
func submit[C Cycle, T any](ctx context.Context, l *Runtime[C], number int32, m mode, decide func(C) (T, error)) (_ T, wrote bool, _ *partitionLoop[C], _ error) {
	var zero, value T
	var rejected error
	for again := maxResubmits; ; again-- {
		o := &op[C]{ctx: ctx, mode: m, done: make(chan struct{}), run: func(cy C) { value, rejected = decide(cy) }}
		s, err := l.loopFor(number, o)
		if err != nil {
			return zero, false, nil, err
		}
		ran, err := s.do(o)
		switch {
		case !ran && errors.Is(err, errEmpty), !ran && again > 0 && s.failedAfterLoad(err):
			continue // reload the partition
		case err != nil:
			return zero, false, nil, err
		case rejected != nil:
			return zero, false, nil, rejected
		}
		return value, o.wrote, s, nil
	}
}
