package multiraft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// CallHandler serves a call (an RPC) from a peer. The handler owns body, and must not modify the
// returned response until it has been sent.
//
// A *CallError reaches the caller with its code; any other error only with its text.
//
// A handler may be called concurrently. ctx is canceled when the caller's timeout expires or the
// Transport closes. A call that was delayed on its way is dropped, or gets less time, so that ctx ends
// at most 10 seconds after the caller's.
type CallHandler func(ctx context.Context, from Peer, kind uint8, body []byte) ([]byte, error)

// CallError is a CallHandler error with a code that the caller can branch on.
type CallError struct {
	Code    uint16
	Message string
}

func (e *CallError) Error() string { return e.Message }

const (
	// maxCalls limits a node's concurrent outgoing calls; further calls wait.
	maxCalls = 96
	// callTimeout is the default and maximum timeout of a call.
	callTimeout = time.Minute
	// maxErrorBytes limits the error text in a response.
	maxErrorBytes = 4096
)

// The body of a call is its kind u8, its timeout in milliseconds u32, and the request. The body of
// a reply is its status u8 (0: success), followed by either the response or the error's code u16
// and text.

// Call sends a request to the node at addr and returns the response. It blocks for at most one
// minute.
//
// The error is a *RemoteError if the peer's handler failed, a *RefusedError, a network error or
// ctx's error. If the connection closes after the request was sent, the error matches ErrTimeout,
// because the peer may have served the request.
func (t *Transport) Call(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error) {
	return t.call(ctx, callPeer{addr: addr}, kind, body)
}

// Ask is like Call, for idempotent requests such as reads. It reuses the connection of an earlier
// Ask to avoid the handshakes, and retries on a new connection if that one has closed.
func (t *Transport) Ask(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error) {
	return t.call(ctx, callPeer{addr: addr, kept: true}, kind, body)
}

// AskApart is like Ask, but shares no connection with it. A call that times out closes its connection, and on a slow link
// a new one takes longer than a node may stay silent.
func (t *Transport) AskApart(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error) {
	return t.call(ctx, callPeer{addr: addr, kept: true, apart: true}, kind, body)
}

func (t *Transport) call(ctx context.Context, to callPeer, kind uint8, body []byte) ([]byte, error) {
	const head = 5
	if len(body)+head > t.cfg.MaxFrameBytes {
		return nil, &TooLargeError{What: "call", Size: len(body), Limit: t.cfg.MaxFrameBytes - head}
	}
	select {
	case t.calls <- struct{}{}:
		defer func() { <-t.calls }()
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-t.ctx.Done():
		return nil, ErrClosed
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	for timeout := time.Until(deadline); ; {
		c, err := t.callConn(ctx, to)
		if err != nil {
			return nil, err
		}
		// On a slow link, connecting can use up so much of the timeout that less than a round trip is left. The call
		// would time out and close the connection, and each later call would again spend its time on connecting. So
		// this call fails without being sent, and leaves the connection to the next one.
		tooLate := !c.called && time.Until(deadline) < c.roundTrip && c.roundTrip < timeout
		if tooLate {
			t.parkConn(c)
			select {
			case <-ctx.Done():
				return nil, fmt.Errorf("connect to %s: %w", to.addr, ctx.Err())
			case <-t.ctx.Done():
				return nil, ErrClosed
			}
		}
		reused := c.called
		reply, err := t.exchange(ctx, c, kind, body)
		switch {
		case err == nil:
			return decodeReply(to.addr, reply)
		case ctx.Err() != nil:
			err = ctx.Err()
		case t.ctx.Err() != nil:
			err = ErrClosed
		case reused && base.MayResend(ctx):
			// The peer may have closed the idle connection before the request arrived. Only Ask reuses connections, and
			// its requests are idempotent, so they can be sent again.
			continue
		}
		return nil, fmt.Errorf("call %s: %w: %w", to.addr, ErrTimeout, err)
	}
}

// exchange sends a request on c and reads the reply. It takes ownership of c.
func (t *Transport) exchange(ctx context.Context, c *conn, kind uint8, body []byte) (reply []byte, err error) {
	stop := context.AfterFunc(ctx, func() { c.raw.Close() })
	defer func() {
		c.called = true
		if stop() && err == nil && c.to.kept {
			t.parkConn(c)
		} else {
			t.untrack(c)
		}
	}()
	deadline, _ := ctx.Deadline()
	h := binary.BigEndian.AppendUint32([]byte{kind}, uint32(min(max(time.Until(deadline).Milliseconds(), 1), math.MaxUint32)))
	if err := c.send(frameCall, h, body); err != nil {
		return nil, err
	}
	return c.receive(frameReply, callTimeout)
}

func decodeReply(addr string, reply []byte) ([]byte, error) {
	d := newDecoder(reply)
	if status := d.Uint8(); !d.Failed() && status == 0 {
		return d.Rest(), nil
	}
	remote := &RemoteError{Addr: addr, Code: d.Uint16()}
	if d.Failed() {
		return nil, d.Err()
	}
	remote.Message = string(d.Rest())
	return nil, remote
}

// serveCalls serves the connection's calls sequentially.
//
// A call carries no time, but was sent after the previous reply or the handshake, so this node's clock alone
// bounds its age. A caller uses an idle connection within the dial timeout (see offer). Twice that allows for
// the round trip, and any further wait counts against the call's timeout.
func (c *conn) serveCalls() error {
	for replied := time.Now(); ; {
		body, err := c.receive(frameCall, c.t.timeouts.idle)
		if err != nil {
			return err
		}
		if own := c.t.ClusterID(); !c.t.sameCluster(purposeCalls, c.peer.ClusterID, own) { // the caller's next handshake is refused
			return fmt.Errorf("this node has joined cluster %q, but the caller belongs to %q", own, c.peer.ClusterID)
		}
		d := newDecoder(body)
		kind := d.Uint8()
		timeout := time.Duration(d.Uint32()) * time.Millisecond
		if d.Failed() {
			return d.Err()
		}
		waited := time.Since(replied)
		timeout -= max(0, waited-2*c.t.timeouts.dial)
		if timeout < 0 {
			return fmt.Errorf("call expired: it arrived after %v on an idle connection", waited)
		}
		answer, err := c.answer(kind, min(timeout, callTimeout), d.Rest())
		replied = time.Now()
		if err == nil && len(answer) >= c.t.cfg.MaxFrameBytes {
			err = &TooLargeError{What: "reply", Size: len(answer), Limit: c.t.cfg.MaxFrameBytes - 1}
		}
		if err == nil {
			err = c.send(frameReply, []byte{0}, answer)
		} else {
			var code uint16
			if e := (*CallError)(nil); errors.As(err, &e) {
				code = e.Code
			}
			text := err.Error()
			err = c.send(frameReply, binary.BigEndian.AppendUint16([]byte{1}, code), []byte(text[:min(len(text), maxErrorBytes)]))
		}
		if err != nil {
			return err
		}
	}
}

func (c *conn) answer(kind uint8, timeout time.Duration, body []byte) ([]byte, error) {
	if c.t.cfg.Call == nil {
		return nil, errors.New("node has no call handler")
	}
	ctx, cancel := context.WithTimeout(c.t.ctx, timeout)
	defer cancel()
	return c.t.cfg.Call(ctx, c.peer, kind, body)
}
