package server

import (
	"cmp"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
)

// plainBytesMax limits a request without records or keys.
const plainBytesMax = 4 << 20

// call is a request of a peer.
type call struct {
	*peer
	*session.Request
}

// handle registers the function that serves an operation.
func handle[Q, R any](s *Server, op protocol.Op[Q, R], serve func(*call, *Q) (R, error)) {
	k := protocol.Kind(op)
	s.handlers[k.Code()] = func(c *call, body []byte) {
		var q Q
		var invalid error
		if len(body) > plainBytesMax && !k.Is(protocol.Reads|protocol.Writes) {
			invalid = malformed("request has %d bytes, and the limit is %d", len(body), plainBytesMax)
		} else {
			c.Decoded, invalid = protocol.Decode(body, protocol.DecodedBytesMax, &q)
		}
		c.Polls, c.Lane = k.Is(protocol.Polling), laneOf(k, &q)
		c.Run = func() net.Buffers {
			var result R
			return c.run(k, invalid, &result, func(discard bool) (err error) {
				result = *new(R)
				if !discard {
					result, err = serve(c, &q)
				}
				return err
			})
		}
	}
	s.handlers[k.Code()|protocol.Endless] = func(c *call, body []byte) {
		s.handlers[k.Code()](c, body)
		run := c.Run
		c.Run = func() net.Buffers {
			c.Ctx = engine.Endless(c.Ctx)
			return run()
		}
	}
}

// laneOf returns the lane of a request that must not overtake earlier ones. A member's requests overlap after a timeout.
func laneOf(k protocol.Kind, request any) any {
	switch q := request.(type) {
	case *coordinator.HeartbeatRequest:
		return [2]string{q.Group, q.Member}
	case *coordinator.CommitRequest:
		return [2]string{q.Group, q.Member}
	}
	if k == protocol.Kind(protocol.Append) || k == protocol.Kind(protocol.Events) {
		return k
	}
	return nil
}

// run returns the reply to a request, unless err rejects that. serve sets the result or, with discard, clears it.
func (c *call) run(k protocol.Kind, err error, result any, serve func(discard bool) error) net.Buffers {
	if err == nil {
		err = c.admit(k)
	}
	for again := k.Is(protocol.Query); ; again = false {
		if began := time.Now(); err == nil {
			err = denied(serve(false))
			if k.Is(protocol.Query) { // the others mostly wait for the disk
				c.Conn.Charge(access.RequestTime, 100*time.Since(began).Seconds())
			}
		}
		if err != nil && (protocol.IsClosed(err) || c.Calls.Stopping().Err() != nil && k.Is(protocol.Repeatable|protocol.Query)) {
			return nil // the client's Log is not closed, and continues in another session
		}
		reply := protocol.Encode(&err, result)
		size := session.Size(reply)
		if !again || c.Fits(size) {
			if k.Is(protocol.Reads) {
				c.Conn.Charge(access.ConsumerBytes, float64(size))
			}
			return reply
		}
		err = cmp.Or(serve(true), c.Reserve(size)) // any number of calls can then wait without holding memory
	}
}

// admit waits for the client's quotas.
func (c *call) admit(k protocol.Kind) (err error) {
	switch {
	case k == protocol.Kind(protocol.Events): // a full session still needs its metadata and signals
		return nil
	case k.Is(protocol.Polling):
		return c.Stand()
	case k.Is(protocol.Urgent), k == protocol.Kind(protocol.Exchange): // that renews locks, and applies the quotas to new jobs
		return nil
	case k.Is(protocol.Reads):
		err = c.Conn.Throttle(c.Ctx, access.ConsumerBytes)
	case k.Is(protocol.Writes):
		c.AwaitLane() // a later append must not use the quota first
		err = c.spend(access.ProducerBytes, len(c.Frame.Bytes))
	}
	return cmp.Or(err, c.Conn.Throttle(c.Ctx, access.RequestTime))
}

// spend waits for a quota, and then charges it.
func (c *call) spend(quota access.QuotaKey, amount int) error {
	err := c.Conn.Throttle(c.Ctx, quota)
	if err == nil {
		c.Conn.Charge(quota, float64(amount))
	}
	return err
}

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", protocol.ErrMalformed, fmt.Sprintf(format, args...))
}

// resource is something that a call keeps, and that one call at a time may use.
type resource struct {
	owner *call
	free  func()

	mu             sync.Mutex
	busy, released bool
}

// keep makes c keep v, which embeds r. free is called once v is released and unused.
func (r *resource) keep(c *call, v any, free func()) error {
	if err := c.Stand(); err != nil {
		return err
	}
	if err := c.Charge(1 << 10); err != nil {
		return err
	}
	r.owner, r.free = c, free
	c.Keep(v, func() { r.update(&r.released, true) })
	return nil
}

// acquire returns the resource that a call keeps. The caller must call its method done.
func acquire[T interface{ enter() bool }](c *call, id uint64) (T, error) {
	v, ok := c.Kept(id).(T)
	if !ok || !v.enter() {
		return v, cmp.Or(c.Ctx.Err(), malformed("call %d keeps nothing that this call can use", id))
	}
	return v, nil
}

func (r *resource) enter() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busy || r.released {
		return false
	}
	r.busy = true
	return true
}

func (r *resource) done() { r.update(&r.busy, false) }

func (r *resource) update(flag *bool, to bool) {
	r.mu.Lock()
	*flag = to
	last := r.released && !r.busy
	r.mu.Unlock()
	if last {
		r.free()
	}
}
