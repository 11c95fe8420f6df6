package multiraft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// callDial is a connection attempt for a call. It outlives the call that started it. Otherwise, if
// the handshake took longer than the call's timeout, as on a CPU-starved machine, every call would
// start over and none would succeed.
type callDial struct {
	to    callPeer
	conn  chan *conn    // delivers the connection to one call
	ended chan struct{} // closed when no connection is available any more
	err   error         // set when ended is closed; nil if no call took the connection
}

// callPeer identifies the target of a call.
type callPeer struct {
	addr    string
	at      string // what addr resolves to
	cluster string // the cluster id sent in the handshake
	kept    bool   // the connection is reused for successive calls
	apart   bool   // see AskApart
}

func newCallDial(to callPeer) *callDial {
	return &callDial{to: to, conn: make(chan *conn), ended: make(chan struct{})}
}

// callConn returns a connection for one call. The caller must release it once, with untrack or
// parkConn.
func (t *Transport) callConn(ctx context.Context, to callPeer) (*conn, error) {
	for {
		d, err := t.dialForCall(to)
		if err != nil {
			return nil, err
		}
		select {
		case c := <-d.conn:
			return c, nil
		case <-d.ended:
			if d.err != nil {
				return nil, d.err
			}
		case <-ctx.Done():
			t.parkDial(d)
			return nil, fmt.Errorf("connect to %s: %w", to.addr, ctx.Err())
		}
	}
}

// dialForCall takes over a parked dial, such as that of a call that timed out, or starts a new one.
func (t *Transport) dialForCall(to callPeer) (*callDial, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrClosed
	}
	to.at, to.cluster = t.cfg.Resolve(to.addr), t.ClusterID()
	if left := t.idleDials[to]; len(left) > 0 {
		t.setIdleDials(to, left[1:])
		return left[0], nil
	}
	d := newCallDial(to)
	t.wg.Go(func() { t.runDial(d) })
	return d, nil
}

// parkDial leaves a dial to the next call.
func (t *Transport) parkDial(d *callDial) {
	t.mu.Lock()
	defer t.mu.Unlock()
	select {
	case <-d.ended:
	default:
		t.idleDials[d.to] = append(t.idleDials[d.to], d)
	}
}

// setIdleDials requires t.mu.
func (t *Transport) setIdleDials(to callPeer, left []*callDial) {
	if len(left) > 0 {
		t.idleDials[to] = left
	} else {
		delete(t.idleDials, to)
	}
}

// parkConn leaves an idle connection to the next call.
func (t *Transport) parkConn(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := newCallDial(c.to)
	t.idleDials[d.to] = append(t.idleDials[d.to], d)
	t.wg.Go(func() { t.endDial(d, t.offer(d, c)) }) // Close still waits for c, and offer closes it
}

// runDial connects, and keeps the connection for a while if no call is waiting for it.
func (t *Transport) runDial(d *callDial) {
	c, err := t.dial(t.ctx, d.to.addr, purposeCalls)
	if err == nil {
		c.to = d.to
		err = t.offer(d, c)
	}
	t.endDial(d, err)
}

// errTaken means that a call took the connection.
var errTaken = errors.New("taken")

// offer hands c to the next call, or closes c if no call arrives within the dial timeout.
func (t *Transport) offer(d *callDial, c *conn) error {
	timer := time.NewTimer(t.timeouts.dial) // in real time, on which serveCalls relies
	defer timer.Stop()
	select {
	case d.conn <- c:
		return errTaken
	case <-timer.C:
		t.untrack(c)
		return nil
	case <-t.ctx.Done():
		t.untrack(c)
		return ErrClosed
	}
}

func (t *Transport) endDial(d *callDial, err error) {
	if err == errTaken {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d.err = err
	close(d.ended)
	t.setIdleDials(d.to, slices.DeleteFunc(t.idleDials[d.to], func(x *callDial) bool { return x == d }))
}
