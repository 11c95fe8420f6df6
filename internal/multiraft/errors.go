package multiraft

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// Errors to test for with errors.Is.
var (
	// ErrClosed is returned by every call on a closed Node or Transport.
	ErrClosed = errors.New("replication is closed")
	// ErrNotLeader is matched by a *NotLeaderError.
	ErrNotLeader = errors.New("not the leader")
	// ErrBusy is returned when a limit on pending work is reached. Nothing was proposed or sent;
	// retry later.
	ErrBusy = errors.New("too many pending requests")
	// ErrTimeout is returned when no response arrived in time. The outcome is unknown: a proposal
	// may still be applied.
	ErrTimeout = errors.New("request timed out; outcome unknown")
	// ErrNotReady is returned when a replica lags too far to become the leader. The condition is
	// temporary.
	ErrNotReady = errors.New("replica not ready for leadership")
	// ErrDropped is returned for a proposal that Raft dropped before replicating it, for example on
	// a leader change. The proposal will not be applied.
	ErrDropped = errors.New("proposal dropped and will not be applied")
	// ErrShardStopped is returned if a shard is not running on this node, or stopped during the
	// call. The outcome of the call is unknown.
	ErrShardStopped = errors.New("shard not running on this node")
	// ErrTooLarge is matched by a *TooLargeError.
	ErrTooLarge = errors.New("too large")
	// ErrInsecure is returned for a non-loopback address if neither TLS nor Insecure is set.
	ErrInsecure = errors.New("plaintext is allowed only on loopback addresses: set TLS, or set Insecure (--insecure) to allow it")
	// ErrRefused is matched by a *RefusedError.
	ErrRefused = errors.New("peer refused the connection")
	// ErrBadFrame is returned when a peer sends bytes that violate the protocol.
	ErrBadFrame = errors.New("malformed frame")
	// ErrRemote is matched by a *RemoteError.
	ErrRemote = errors.New("peer returned an error")
	// ErrRejected is returned for a membership change that is invalid or based on a stale
	// membership version. Read the membership again.
	ErrRejected = errors.New("membership change rejected")
	// ErrUnknownCommand is returned when applying a command written by a newer version of leat. The
	// replica stops.
	ErrUnknownCommand = errors.New("unknown command written by a newer version")
)

// NotLeaderError is returned when a leader-only operation is called on another replica. Nothing was
// proposed. It matches ErrNotLeader.
type NotLeaderError struct {
	Shard base.ShardID
	// Leader is the leader known to this node, or 0 if there is none.
	Leader base.ReplicaID
}

func (e *NotLeaderError) Error() string {
	if e.Leader == 0 {
		return fmt.Sprintf("shard %d: not the leader; no leader is known", e.Shard)
	}
	return fmt.Sprintf("shard %d: not the leader; the leader is replica %d", e.Shard, e.Leader)
}

// Unwrap returns ErrNotLeader.
func (e *NotLeaderError) Unwrap() error { return ErrNotLeader }

// TooLargeError describes a value that exceeds a size limit. It matches ErrTooLarge.
type TooLargeError struct {
	What  string
	Size  int
	Limit int
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%s of %d bytes exceeds the limit of %d", e.What, e.Size, e.Limit)
}

// Unwrap returns ErrTooLarge.
func (e *TooLargeError) Unwrap() error { return ErrTooLarge }

// RefusedError is returned when a peer rejects the handshake. It matches ErrRefused.
type RefusedError struct {
	Addr   string
	Reason RefusalReason
	// Detail is the peer's explanation.
	Detail string
	// ClusterID is the peer's cluster id, or empty if the peer sent none.
	ClusterID string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s refused the connection: %s: %s", e.Addr, e.Reason, e.Detail)
}

// Unwrap returns ErrRefused.
func (e *RefusedError) Unwrap() error { return ErrRefused }

// RemoteError is an error returned by a peer's CallHandler. It matches ErrRemote.
type RemoteError struct {
	Addr string
	// Code is the code of the handler's *CallError, or 0 for any other error.
	Code    uint16
	Message string
}

func (e *RemoteError) Error() string { return fmt.Sprintf("%s: %s", e.Addr, e.Message) }

// Unwrap returns ErrRemote.
func (e *RemoteError) Unwrap() error { return ErrRemote }

// Retriable reports whether the same call may succeed if retried. After ErrTimeout or
// ErrShardStopped the outcome is unknown, so a retried append without a producer id may be stored
// twice.
func Retriable(err error) bool {
	for _, e := range []error{ErrNotLeader, ErrBusy, ErrTimeout, ErrDropped, ErrShardStopped} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}
