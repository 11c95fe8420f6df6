package leat

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// Context returns a context for the calls that the transaction function makes, such as a request to
// another service. It has the values and deadline of the context passed to [Log.Update] or
// [Log.Process]. [context.Cause] reports why it has ended:
//
//   - The cause of that context, if it ended.
//   - An error that matches [ErrClosed], if the Log is closing.
//   - A [*MemberLostError], if the member has lost its partitions. The member is that of Process, or
//     the one passed to [Tx.Mark]. An orderly revocation does not end the context: it waits for the
//     function.
//   - An error that matches [ErrGroupNotAvailable], if none of the member's heartbeats has succeeded
//     for a session timeout, so that its partitions may have been reassigned.
//   - [ErrTxDone], once the function has returned.
//
// If the function fails after Close or the member has ended the context, Update returns an error that
// matches the cause. Process treats the call as interrupted, and the record is redelivered.
//
// Unlike the other methods, Context is safe for concurrent use.
func (tx *Tx) Context() context.Context {
	s := &tx.scope
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx != nil {
		return s.ctx
	}
	if s.ctx, s.cancel = context.WithCancelCause(tx.ctx); s.ended {
		s.cancel(ErrTxDone)
		return s.ctx
	}
	s.endWithLocked(tx.log.calls.Stopping())
	if s.member != nil {
		s.endWithLocked(s.member.currentMembership())
	}
	return s.ctx
}

// txScope is the context of a transaction. It is created on first use.
type txScope struct {
	mu     sync.Mutex
	member *ConsumerGroup
	ended  bool // the function has returned
	ctx    context.Context
	cancel context.CancelCauseFunc
	stops  []func() bool
}

// follow ends the context when g loses its partitions.
func (s *txScope) follow(g *ConsumerGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.member == nil && s.ctx != nil {
		s.endWithLocked(g.currentMembership())
	}
	s.member = g
}

// endWithLocked ends the context when other ends, with the same cause.
func (s *txScope) endWithLocked(other context.Context) {
	if other.Err() != nil {
		s.cancel(context.Cause(other))
		return
	}
	s.stops = append(s.stops, context.AfterFunc(other, func() { s.cancel(context.Cause(other)) }))
}

// end ends the context. If it had ended before, end returns the cause.
func (s *txScope) end() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended = true; s.ctx == nil {
		return nil
	}
	for _, stop := range s.stops {
		stop()
	}
	cause := context.Cause(s.ctx)
	s.cancel(ErrTxDone)
	return cause
}

// endScope ends the transaction's context, and returns the function's error. If Close or the member
// had ended the context, it attributes the error to that: not every library wraps a context's error.
func (tx *Tx) endScope(err error) error {
	cause := tx.scope.end()
	if _, panicked := err.(*panicError); cause == nil || err == nil || panicked || tx.ctx.Err() != nil {
		return err
	}
	if errors.Is(err, context.Canceled) { // the caller's context was not canceled
		err = cause
	} else if !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	tx.failed, tx.interrupted = true, err
	return err
}
