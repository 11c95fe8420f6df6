package kafka

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

// A disconnect can arrive after the request that the client abandoned, for example when TCP
// retransmits the two separately. A possibly late request waits for the disconnect for an eighth of
// its maximum possible delay, within these bounds.
const (
	confirmShare   = 8
	confirmWaitMin = 5 * time.Millisecond
	confirmWaitMax = 250 * time.Millisecond
)

// strictWaits is the number of consecutive waits that confirm the connection as of their
// start. If a client's other requests overtake a request during every wait, the client does not
// send one request at a time. Later waits therefore count as of their end, so that the request does
// not starve.
const strictWaits = 2

// Arrivals yields the arrival of the request that is being served. If a coordinator finds that the
// request may be late, the caller continues the loop: Arrivals then waits briefly and yields a newer
// arrival if the client still has the connection open. The loop ends when the client has closed it.
//
// Only the goroutine that was given the request may call Arrivals, and only before it responds.
func (c Client) Arrivals(yield func(base.Arrival) bool) {
	// A node keeps a connection open after abandoning a request, and retries when the connection is
	// closed. Requests from nodes are therefore ordered by connection age.
	if c.conn == nil || c.conn.isNode() {
		yield(base.Arrival{Connected: c.Connected, Confirmed: c.Connected, Drained: c.Connected, Received: c.Connected})
		return
	}
	for waits := 0; yield(base.Arrival{Connected: c.Connected, Confirmed: c.conn.confirmed, Drained: c.conn.drain.current, Received: time.Now()}); waits++ {
		if !c.conn.confirm() {
			return
		}
		if waits >= strictWaits {
			c.conn.confirmed = time.Now()
		}
	}
}

// confirm waits briefly and reports whether the client keeps the connection open. If so, it
// advances c.confirmed only to the start of the wait, because the process may be paused during the
// wait and miss the disconnect.
func (c *conn) confirm() bool {
	start := time.Now()
	wait := min(max(start.Sub(c.confirmed)/confirmShare, confirmWaitMin), confirmWaitMax)
	if !c.in.staysOpen(start.Add(wait)) {
		return false
	}
	c.confirmed = start
	c.drain.observe(start, c.in.unread())
	c.use.begun = c.use.begun.Add(time.Since(start)) // the wait does not count against the client's quota
	return true
}

// drain tracks base.Arrival.Drained for the requests of a connection.
type drain struct {
	current time.Time // of the request that is being served
	next    time.Time // of the requests that begin after ahead further bytes
	ahead   int64
}

// observe notes that only the unread bytes can have been sent before a time. It keeps an earlier observation
// that has yet to apply, so that a client that always has requests in flight makes progress.
func (d *drain) observe(at time.Time, unread int) {
	if unread == 0 || d.next.Equal(d.current) {
		d.next, d.ahead = at, int64(unread)
	}
}

// begin moves on to the next request, which has the given size.
func (d *drain) begin(bytes int64) {
	if d.ahead == 0 {
		d.current = d.next
	}
	d.ahead = max(d.ahead-bytes, 0)
}
