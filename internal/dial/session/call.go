package session

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/produce"
)

const (
	// creditBytes limits the unanswered requests of a Link, each of which counts as at least creditMin.
	creditBytes, creditMin = 16 << 20, 32 << 10
	// callBytes limits them further on a listener with little memory, which has at least its RequestBytes, so that one
	// client causes no shortage (shortage.go).
	callBytes = 4 * requestBytes
	// OutageMax is how long calls wait for a server. Later ones wait for lateWaitMax, and so for the next attempt to connect.
	OutageMax, lateWaitMax = 30 * time.Second, 2 * time.Second
)

// The errors of a call whose session has ended. After ErrLost, it may have run.
var (
	ErrLost    = fmt.Errorf("%w: the session ended during the call", engine.ErrUnavailable)
	ErrNotSent = fmt.Errorf("%w: the session ended before the call", engine.ErrUnavailable)
)

// Ended reports whether err is one of those.
func Ended(err error) bool { return err == ErrLost || err == ErrNotSent }

// Call is a client's call.
type Call struct {
	// ID names the call, and what it keeps, in its session.
	ID, Epoch uint64
	// Done is closed when the other fields are set. The request's bytes are in use until then.
	Done     chan struct{}
	Reply    []byte
	Transfer time.Duration // from the first byte of Reply to the last
	Err      error         // ErrLost or ErrNotSent

	link     *Link
	position uint64 // in the stream
	credit   int64
	pool     *semaphore.Weighted // of credit
}

// Start sends a call in the session epoch, or with 0 in any. Calls arrive in the order in which Start has returned. After
// an error, nothing was sent.
func (l *Link) Start(ctx context.Context, epoch uint64, k protocol.Kind, request net.Buffers) (_ *Call, err error) {
	c, size := &Call{link: l, pool: l.credit, Done: make(chan struct{})}, headerBytes+Size(request)
	if k == protocol.Kind(protocol.Exchange) {
		c.pool = l.workerCredit
	}
	if !k.Is(protocol.Urgent | protocol.Polling) {
		calls := max(l.RequestBytes()/callBytes, 16)
		c.credit = int64(min(max(size, creditMin, creditBytes/calls), creditBytes))
	}
	for began := time.Now(); ; {
		if err := cmp.Or(ctx.Err(), context.Cause(l.ctx)); err != nil {
			return nil, err
		}
		if c.credit > 0 {
			if err := c.pool.Acquire(ctx, c.credit); err != nil {
				return nil, err
			}
		}
		sent, err := l.send(c, epoch, size, request)
		if sent {
			return c, nil
		}
		c.pool.Release(c.credit)
		if err == nil {
			err = l.awaitChange(ctx, began)
		}
		if err != nil {
			return nil, err
		}
	}
}

// send queues a call, unless there is no connection.
func (l *Link) send(c *Call, epoch uint64, size int, request net.Buffers) (sent bool, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case epoch != 0 && epoch != l.epoch:
		return false, ErrNotSent
	case size > l.requestBytes:
		return false, fmt.Errorf("%w: the request has %d bytes, and the listener's KafkaLimits.RequestBytes is %d", produce.ErrRecordTooLarge, size, l.requestBytes)
	case l.state.Down != nil:
		return false, nil
	}
	l.lastCall++
	c.ID, c.Epoch, l.calls[l.lastCall] = l.lastCall, l.epoch, c
	c.position = l.queueLocked(message{kind: kindCall, call: c.ID, body: request})
	base.Signal(l.wake)
	return true, nil
}

// awaitChange waits during an outage, for a call that began at the given time.
func (l *Link) awaitChange(ctx context.Context, began time.Time) error {
	changed := l.Changed()
	s := l.State()
	if s.Down == nil {
		return nil
	}
	var expired <-chan time.Time
	if !engine.IsPersistent(ctx) {
		expired = time.After(max(OutageMax-time.Since(s.Since), lateWaitMax-time.Since(began)))
	}
	select {
	case <-changed:
	case <-l.ctx.Done():
	case <-expired:
		return l.Unavailable()
	case <-ctx.Done():
		return engine.Interrupted(ctx.Err(), l.Unavailable())
	}
	return nil
}

// Unavailable returns an error that matches engine.ErrUnavailable, or nil if there is a connection.
func (l *Link) Unavailable() error {
	if down := l.State().Down; down != nil {
		return unavailable(down)
	}
	return nil
}

func unavailable(down error) error {
	return fmt.Errorf("%w: %v", engine.ErrUnavailable, down) // the cause is not the call's own
}

// RequestBytes returns the size limit of a request.
func (l *Link) RequestBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.requestBytes - headerBytes
}

// Cancel cancels the call at the server, and releases what it keeps. Its reply still arrives.
func (c *Call) Cancel() {
	c.CancelLater()
	base.Signal(c.link.wake)
}

// CancelLater is Cancel without a write of its own.
func (c *Call) CancelLater() {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Epoch == l.epoch {
		l.queueLocked(message{kind: kindCancel, call: c.ID})
	}
}

func (c *Call) endLocked(err error) {
	delete(c.link.calls, c.ID)
	c.pool.Release(c.credit)
	c.Err = err
	close(c.Done)
}
