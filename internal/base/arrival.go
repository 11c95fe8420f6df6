package base

import (
	"errors"
	"time"
)

// ErrUnordered reports a request that would undo an earlier coordinator's work and may have been sent
// before that work. The request changed nothing. A client that waits for it gets a retriable error.
var ErrUnordered = errors.New("the request may have been sent before the coordinator changed")

// Arrival describes how a request reached this node. Coordinators use it to detect a late request:
// one that its client abandoned before it sent a request that has been applied since.
//
// Kafka's protocol does not number requests across connections. But a connection delivers requests in
// order, and a client that abandons a request either closes the connection or, as franz-go does, keeps
// sending everything for this node over it. A client of the second kind can overtake its own request
// only by way of another coordinator.
//
// The zero Arrival belongs to a caller in this process, whose requests are never late.
type Arrival struct {
	// Connected is when the connection was accepted. It identifies the connection.
	Connected time.Time
	// Confirmed is the latest time at which the client is known to have had the connection open.
	Confirmed time.Time
	// Drained is a time after which the request was sent: no request was in flight then on the
	// connection, except one that preceded this request.
	Drained time.Time
	// Received is a time by which the request had been received.
	Received time.Time
}

// Local reports whether the request came from a caller in this process.
func (a Arrival) Local() bool { return a.Connected.IsZero() }

// MayPrecede reports whether the request may have been abandoned before its client sent last.
func (a Arrival) MayPrecede(last Arrival) bool {
	return !a.Connected.Equal(last.Connected) && a.MayBeAbandonedBy(last.Received)
}

// MayBeAbandonedBy reports whether the client may have closed the connection before t.
func (a Arrival) MayBeAbandonedBy(t time.Time) bool { return !a.Local() && a.Confirmed.Before(t) }

// MayBeSentBefore reports whether the client may have sent the request before t.
func (a Arrival) MayBeSentBefore(t time.Time) bool { return !a.Local() && a.Drained.Before(t) }
