package peer

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// link is a queue of requests to a node, served by at most one connection at a time. Its goroutine
// runs while the link is connected or has requests to send.
type link struct {
	node *node
	long bool // carries one request at a time

	// slots holds a token for each queued or in-flight call.
	slots chan struct{}
	wake  chan struct{} // capacity 1; signals a change to queue or closed

	mu      sync.Mutex
	closed  error   // reason for closing; nil while the link is open
	queue   []*Call // unsent calls, in start order
	running bool    // the goroutine is running
	// interrupted cancels the connection attempt in progress. It is nil if there is none.
	interrupted context.CancelCauseFunc
	conn        *conn // nil while not connected

	// Owned by the goroutine.
	failures int // failed attempts since the last response
	backoff  *base.Backoff
}

func newLink(n *node, maxInFlight int) *link {
	cfg := &n.pool.cfg
	return &link{node: n, slots: make(chan struct{}, maxInFlight), wake: make(chan struct{}, 1),
		backoff: base.NewBackoff(cfg.Clock, cfg.BackoffMin, cfg.BackoffMax)}
}

// load returns the number of queued and in-flight calls.
func (l *link) load() int { return len(l.slots) }

// start enqueues a call. It blocks until a slot is free or ctx is done.
func (l *link) start(ctx context.Context, c *Call) error {
	c.link = l
	select {
	case l.slots <- struct{}{}:
	default:
		select {
		case l.slots <- struct{}{}:
		case <-ctx.Done():
			return &InterruptedError{Node: l.node.id, API: c.api.Key, Err: context.Cause(ctx)}
		case <-l.node.ended:
			l.slots <- struct{}{} // the pending calls are failing, which frees a slot
		}
	}
	l.mu.Lock()
	if l.closed == nil && !l.running {
		l.running = l.node.pool.spawn(l.run)
		if !l.running {
			l.closed = ErrClosed
		}
	}
	if err := l.closed; err != nil {
		l.mu.Unlock()
		l.release(c)
		return &UnreachableError{Node: l.node.id, API: c.api.Key, Err: err}
	}
	l.queue = append(l.queue, c)
	l.mu.Unlock()
	l.signal()
	return nil
}

// signal wakes the link's goroutine.
func (l *link) signal() { base.Signal(l.wake) }

// release frees the slot of a completed call.
func (l *link) release(c *Call) {
	<-l.slots
	if l.long {
		l.node.releaseLong(l, c)
	}
}

// withdraw removes a call from the queue if it has not been sent yet.
func (l *link) withdraw(c *Call) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.queue)
	l.queue = slices.DeleteFunc(l.queue, func(queued *Call) bool { return queued == c })
	return len(l.queue) < n
}

// interrupt closes the connection or cancels the connection attempt.
func (l *link) interrupt(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.interruptLocked(err)
}

func (l *link) interruptLocked(err error) {
	if l.interrupted != nil {
		l.interrupted(err)
	}
	if l.conn != nil {
		l.conn.endLocked(err)
	}
}

// close closes the link and fails all pending and future calls.
func (l *link) close(err error) {
	l.mu.Lock()
	l.closed = err
	l.interruptLocked(err)
	l.mu.Unlock()
	l.signal()
}

// run sends queued requests until the queue is empty and the connection has ended.
func (l *link) run() {
	for l.more() {
		if c, err := l.connect(); err != nil {
			l.failQueue(err)
		} else {
			l.serve(c)
		}
	}
}

// more reports whether there are requests to send. If it returns false, the goroutine must exit.
func (l *link) more() bool {
	l.mu.Lock()
	err := l.closed
	if err == nil && len(l.queue) > 0 {
		l.mu.Unlock()
		return true
	}
	l.running = false
	l.mu.Unlock()
	if err != nil {
		l.failQueue(err) // a closed link accepts no more calls
	}
	return false
}

// failQueue fails all unsent calls.
func (l *link) failQueue(err error) {
	l.mu.Lock()
	queue := l.queue
	l.queue = nil
	l.mu.Unlock()
	addr := l.node.address()
	for _, c := range queue {
		c.unreachable(addr, false, err)
	}
}

// connect establishes a connection, after a backoff if the previous attempt failed. It starts over
// if the address changes in the meantime.
func (l *link) connect() (*conn, error) {
	for {
		ctx, cancel := context.WithCancelCause(l.node.pool.ctx)
		l.mu.Lock()
		if err := l.closed; err != nil {
			l.mu.Unlock()
			cancel(nil)
			return nil, err
		}
		l.interrupted = cancel
		l.mu.Unlock()

		c, err := l.attempt(ctx)

		l.mu.Lock()
		l.interrupted = nil
		cause := context.Cause(ctx)
		if err == nil && cause == nil {
			l.conn = c
		}
		l.mu.Unlock()
		cancel(nil)
		switch {
		case errors.Is(cause, ErrAddressChanged):
			l.failures = 0
		case cause != nil:
			err = cause
		case err != nil:
			l.failures++
			l.node.pool.cfg.Logger.Debug("peer: connection attempt failed", "node", l.node.id, "err", err, "failures", l.failures)
		}
		if err == nil && cause == nil {
			return c, nil
		}
		if c != nil {
			_ = c.raw.Close() // established, but no longer wanted
		}
		if !errors.Is(cause, ErrAddressChanged) {
			return nil, err
		}
	}
}

// attempt makes one connection attempt.
func (l *link) attempt(ctx context.Context) (*conn, error) {
	if l.failures == 0 {
		l.backoff.Reset()
	} else if err := l.backoff.Wait(ctx, nil); err != nil {
		return nil, err
	}
	return dial(ctx, l, l.node.address(), true)
}

// serve sends queued requests over c until the connection ends.
func (l *link) serve(c *conn) {
	read := make(chan struct{})
	go func() {
		defer close(read)
		c.read()
	}()
	c.write()
	_ = c.raw.Close() // unblocks the reader; may already be closed
	<-read

	l.mu.Lock()
	l.conn = nil
	err, sent, gotResponse := c.err, c.sent, c.gotResponse
	c.sent = nil
	l.mu.Unlock()
	switch {
	case gotResponse, errors.Is(err, ErrAddressChanged), errors.Is(err, ErrDisconnected):
		l.failures = 0
	case !errors.Is(err, errIdle):
		l.failures++
	}
	if len(sent) == 0 {
		return // queued calls can use the next connection
	}
	l.node.pool.cfg.Logger.Debug("peer: connection lost", "node", l.node.id, "addr", c.addr, "unanswered", len(sent), "err", err)
	l.mu.Lock()
	queue := l.queue
	l.queue = nil
	l.mu.Unlock()
	for _, call := range sent {
		call.unreachable(c.addr, true, err)
	}
	for _, call := range queue {
		call.unreachable(c.addr, false, err)
	}
}
