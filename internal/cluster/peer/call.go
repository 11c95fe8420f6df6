package peer

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Call is a request that has been started. It completes whether or not the caller waits for it.
type Call struct {
	api      *api
	req      kmsg.Request // nil once sent
	allowed  versions     // versions that can express req
	version  int16        // version in which req was sent
	link     *link
	deadline time.Time // for the response; set when the request is sent

	over bool          // the call has released its long link; guarded by node.mu
	done chan struct{} // closed by finish
	resp kmsg.Response // resp and err are set before done is closed
	err  error
}

// Done returns a channel that is closed when the call has received its response or failed.
func (c *Call) Done() <-chan struct{} { return c.done }

// Wait blocks until the response arrives, and returns it. The caller owns its byte slices, which
// share one buffer with the rest of the response.
//
// If ctx is done first, an unsent request is never sent. A request that was already sent continues,
// and its connection stays in use. The error is an *UnreachableError, an *InterruptedError or a
// *VersionError.
func (c *Call) Wait(ctx context.Context) (kmsg.Response, error) {
	select {
	case <-c.done:
		return c.resp, c.err
	default:
	}
	select {
	case <-c.done:
		return c.resp, c.err
	case <-ctx.Done():
	}
	e := &InterruptedError{Node: c.link.node.id, API: c.api.Key, Err: context.Cause(ctx)}
	if c.link.withdraw(c) {
		c.finish(nil, e)
		return nil, e
	}
	select {
	case <-c.done:
		return c.resp, c.err
	default:
	}
	if c.link.long {
		c.link.node.abandon(c.link, c)
	}
	e.Sent = true
	return nil, e
}

// finish completes a call that is no longer queued. It must be called once, with no lock held. It
// releases the link before it wakes the waiter.
func (c *Call) finish(resp kmsg.Response, err error) {
	c.resp, c.err = resp, err
	c.link.release(c)
	close(c.done)
}

// unreachable fails a call because of a connection error.
func (c *Call) unreachable(addr string, sent bool, err error) {
	c.finish(nil, &UnreachableError{Node: c.link.node.id, Addr: addr, API: c.api.Key, Sent: sent, Err: err})
}

// choose returns the version to use with a peer that supports the versions in served.
func (c *Call) choose(served versions) (int16, error) {
	if lo, hi := max(c.allowed.lo, served.lo), min(c.allowed.hi, served.hi); lo <= hi {
		return hi, nil
	}
	return 0, &VersionError{Node: c.link.node.id, API: c.api.Key, Min: c.allowed.lo, Max: c.allowed.hi, PeerMin: served.lo, PeerMax: served.hi}
}
