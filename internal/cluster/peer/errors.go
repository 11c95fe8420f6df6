package peer

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

var (
	// ErrClosed is returned by a closed Pool.
	ErrClosed = errors.New("peer: pool closed")
	// ErrNoAddress means that the Pool has no address for the node.
	ErrNoAddress = errors.New("node address unknown")
	// ErrAddressChanged fails requests that are in flight to a node's previous address.
	ErrAddressChanged = errors.New("node address changed")
	// ErrTimeout means that no response arrived in time.
	ErrTimeout = errors.New("request timed out")
	// ErrConnectTimeout means that no connection was established in time.
	ErrConnectTimeout = errors.New("connection attempt timed out")
	// ErrDisconnected fails the pending requests to a node when Disconnect is called.
	ErrDisconnected = errors.New("disconnected because the node is known to be down")
	// ErrMalformed means that a response violates the Kafka protocol.
	ErrMalformed = wire.ErrMalformed
	// ErrResponseTooLarge means that a response exceeds Config.MaxResponseBytes.
	ErrResponseTooLarge = errors.New("response too large")
	// ErrUnknownAPI is returned for a request whose API cannot be sent to peers.
	ErrUnknownAPI = errors.New("peer: unsupported API")
	// ErrInvalidRequest is returned for a call with invalid arguments.
	ErrInvalidRequest = errors.New("peer: invalid request")

	// errAbandoned is the reason for closing a connection whose caller has stopped waiting, when
	// another request needs its slot.
	errAbandoned = errors.New("request abandoned by its caller")
)

// UnreachableError reports that a request got no response because of a connection failure. It
// implies nothing about later requests.
type UnreachableError struct {
	Node base.NodeID
	Addr string // at the time of the failure; empty if unknown
	API  kmsg.Key
	// Sent is true if the peer may have received the request, so that the outcome is unknown. If it
	// is false, the peer did not execute the request.
	Sent bool
	Err  error
}

// Error describes the node, the cause and whether the request was sent.
func (e *UnreachableError) Error() string {
	outcome := "request not sent"
	if e.Sent {
		outcome = "request sent"
	}
	return fmt.Sprintf("peer: %s to node %d at %q: %v (%s)", e.API.Name(), e.Node, e.Addr, e.Err, outcome)
}

// Unwrap returns the cause.
func (e *UnreachableError) Unwrap() error { return e.Err }

// Retriable reports whether the request may succeed later or on another node. If Sent is true, a
// retry may execute it twice, unless the peer deduplicates it.
func (e *UnreachableError) Retriable() bool {
	return !errors.Is(e.Err, ErrClosed) && !errors.Is(e.Err, ErrResponseTooLarge)
}

// InterruptedError reports that the caller's context was done before the response arrived.
type InterruptedError struct {
	Node base.NodeID
	API  kmsg.Key
	// Sent is true if the peer may have received the request. If it is false, the request was not
	// sent and never will be.
	Sent bool
	Err  error // the context's cause
}

// Error describes the request and whether it was sent.
func (e *InterruptedError) Error() string {
	outcome := "request not sent"
	if e.Sent {
		outcome = "request sent"
	}
	return fmt.Sprintf("peer: waiting for %s response from node %d: %v (%s)", e.API.Name(), e.Node, e.Err, outcome)
}

// Unwrap returns the context's cause.
func (e *InterruptedError) Unwrap() error { return e.Err }

// VersionError reports that this node and the peer share no API version that can express the
// request. The request was not sent.
type VersionError struct {
	Node base.NodeID
	API  kmsg.Key
	// Min and Max are the versions that this node can send.
	Min, Max int16
	// PeerMin and PeerMax are the versions that the peer supports, or -1 if it does not support the
	// API.
	PeerMin, PeerMax int16
}

// Error describes both version ranges and which side to upgrade.
func (e *VersionError) Error() string {
	side := "upgrade that node"
	if e.PeerMin > e.Max {
		side = "upgrade this node"
	}
	served := fmt.Sprintf("the peer supports %d to %d", e.PeerMin, e.PeerMax)
	if e.PeerMax < 0 {
		served = "the peer does not support the API"
	}
	return fmt.Sprintf("peer: node %d: %s requires version %d to %d, but %s: %s", e.Node, e.API.Name(), e.Min, e.Max, served, side)
}

// Error is an error code in a peer's response.
type Error struct {
	Code int16 // Kafka error code
	API  kmsg.Key
	Node base.NodeID // the node that responded
	// Topic and Partition identify the affected partition. They are "" and -1 if the error applies
	// to the whole request. If the request had only a topic ID, Topic is the ID in hexadecimal.
	Topic     string
	Partition int32
	// Group is the affected group, if any.
	Group   string
	Message string // the peer's error message, if any
	// Leader and LeaderEpoch are the current leader, as reported with NOT_LEADER_OR_FOLLOWER and
	// FENCED_LEADER_EPOCH (KIP-951). They are 0 and -1 if the peer reported none.
	Leader      base.NodeID
	LeaderEpoch base.LeaderEpoch
	// DiskFull is set if a full disk has rejected a produced batch.
	DiskFull *wire.DiskFull
}

// Error describes the affected resource, the error code and the peer's message.
func (e *Error) Error() string {
	about := ""
	switch {
	case e.Topic != "" && e.Partition >= 0:
		about = fmt.Sprintf(" topic %q partition %d", e.Topic, e.Partition)
	case e.Topic != "":
		about = fmt.Sprintf(" topic %q", e.Topic)
	case e.Group != "":
		about = fmt.Sprintf(" group %q", e.Group)
	}
	s := fmt.Sprintf("peer: %s at node %d:%s %v", e.API.Name(), e.Node, about, errortext.OfCode(e.Code, &e.Message))
	if e.Leader != 0 {
		s += fmt.Sprintf(" (the leader is node %d in epoch %d)", e.Leader, e.LeaderEpoch)
	}
	return s
}

// Unwrap returns the kerr error for the code, or UNKNOWN_SERVER_ERROR if kerr does not know the
// code.
func (e *Error) Unwrap() error { return kerr.ErrorForCode(e.Code) }

// Retriable reports whether Kafka defines the code as retriable.
func (e *Error) Retriable() bool { return kerr.IsRetriable(e.Unwrap()) }

// Sent reports whether a failed request may have been executed anyway, because its connection broke
// or its caller stopped waiting after it was sent. It returns false for a response with an error
// code.
func Sent(err error) bool {
	if u, ok := errors.AsType[*UnreachableError](err); ok {
		return u.Sent
	}
	if i, ok := errors.AsType[*InterruptedError](err); ok {
		return i.Sent
	}
	return false
}
