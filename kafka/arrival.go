package kafka

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

// The end of a connection can arrive after the request that its client abandoned, as when TCP
// retransmits the two separately. A request that may be late waits for the end for an eighth of the
// time by which it can be late, within these bounds.
const (
	confirmShare   = 8
	confirmWaitMin = 5 * time.Millisecond
	confirmWaitMax = 250 * time.Millisecond
)

// confirmRoundsStrict is how many waits in a row confirm the connection as of their start. A request
// that other requests of its client overtake during every wait is not from a client that sends one at
// a time. Later waits count as of their end, so that the request does not starve.
const confirmRoundsStrict = 2

// Arrivals yields the arrival of the request that is being served. If a coordinator finds that the
// request may be late, the caller continues the loop: Arrivals then waits briefly and yields a newer
// arrival if the client still has the connection open. The loop ends when the client has closed it.
//
// Only the goroutine that was given the request may call Arrivals, and only before it responds.
func (c Client) Arrivals(yield func(base.Arrival) bool) {
	// A node keeps a connection open after it has abandoned a request, and retries when the connection
	// is closed. Its requests are ordered by the age of their connections.
	if c.conn == nil || c.conn.isNode() {
		yield(base.Arrival{Connected: c.Connected, Confirmed: c.Connected, Drained: c.Connected, Received: c.Connected})
		return
	}
	drained := c.conn.drained // a wait of this request says nothing about when it was sent
	for round := 0; yield(base.Arrival{Connected: c.Connected, Confirmed: c.conn.confirmed, Drained: drained, Received: time.Now()}); round++ {
		if !c.conn.confirm() {
			return
		}
		if round >= confirmRoundsStrict {
			c.conn.confirmed = time.Now()
		}
	}
}

// confirm reports whether the client keeps the connection open, and if so advances c.confirmed to the
// start of the wait: the process may be stopped during the wait and miss the end of the connection.
func (c *conn) confirm() bool {
	start := time.Now()
	wait := min(max(start.Sub(c.confirmed)/confirmShare, confirmWaitMin), confirmWaitMax)
	if !c.in.staysOpen(start.Add(wait)) {
		return false
	}
	c.confirmed = start
	if !c.in.buffered() {
		c.drained = start
	}
	c.use.begun = c.use.begun.Add(time.Since(start)) // the wait does not count against the client's quota
	return true
}
