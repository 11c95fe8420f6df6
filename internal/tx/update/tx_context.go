package update

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/group/member"
)

// Context returns a context that ends with the call, the Log, the membership or the function. Unlike the other
// methods, it is safe for concurrent use.
func (tx *Tx) Context() context.Context {
	s := &tx.scope
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx != nil {
		return s.ctx
	}
	s.ctx, s.cancel = context.WithCancelCause(tx.ctx)
	if s.ended {
		s.cancel(ErrTxDone)
		return s.ctx
	}
	s.endWithLocked(tx.runner.Calls.Stopping())
	if s.member != nil {
		s.endWithLocked(s.member.Membership())
	}
	return s.ctx
}

// txScope is the context of a transaction. It is created on first use.
type txScope struct {
	mu     sync.Mutex
	member *member.Member
	ended  bool // the function has returned
	ctx    context.Context
	cancel context.CancelCauseFunc
	stops  []func() bool
}

// follow ends the context when g loses its partitions.
func (s *txScope) follow(g *member.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.member == nil && s.ctx != nil {
		s.endWithLocked(g.Membership())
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
	s.ended = true
	if s.ctx == nil {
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
	if _, panicked := err.(*goroutine.PanicError); cause == nil || err == nil || panicked || tx.ctx.Err() != nil {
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
