package replication

import (
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Transfer describes the transfer of a Raft snapshot, which is a complete copy of a shard, between
// two nodes.
type Transfer struct {
	Shard base.ShardID
	// Replica is the receiving replica.
	Replica base.ReplicaID
	// Index is the snapshot's Raft index.
	Index base.RaftIndex
	// Incoming reports whether this node is the receiver.
	Incoming bool
	// Peer is the other node's Raft address.
	Peer string
	// Bytes is the number of bytes transferred so far. Total is the estimated size, or 0 if
	// unknown.
	Bytes   int64
	Total   int64
	Started time.Time
	Updated time.Time
	State   TransferState
	// Refused is the receiver's reason if State is TransferRefused.
	Refused string

	again bool // the previous attempt was also refused
}

// TransferState is the state of a Transfer.
type TransferState uint8

// The states of a Transfer.
const (
	TransferRunning TransferState = iota
	TransferDone
	// TransferFailed means that the transfer was aborted. It is retried as a new Transfer for as
	// long as the replica needs it.
	TransferFailed
	// TransferRefused means that this node, the receiver, lacks the disk space. The retry replaces
	// this Transfer.
	TransferRefused
)

func (s TransferState) String() string {
	switch s {
	case TransferRunning:
		return "running"
	case TransferDone:
		return "done"
	case TransferRefused:
		return "refused"
	}
	return "failed"
}

// maxTransfers is the number of finished transfers that are kept.
const maxTransfers = 64

// transfers tracks running and recently finished transfers.
type transfers struct {
	clock base.Clock

	mu   sync.Mutex
	list []*Transfer // in start order; all running transfers and at most maxTransfers others
	// sent and received are the cumulative bytes of all transfers.
	sent, received int64
}

func (s *transfers) begin(t Transfer) *Transfer {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Started = s.clock.Now()
	t.Updated = t.Started
	s.list = slices.DeleteFunc(s.list, func(old *Transfer) bool {
		same := old.State == TransferRefused && old.Shard == t.Shard
		t.again = t.again || same
		return same
	})
	s.list = append(s.list, &t)
	ended := 0
	for _, t := range s.list {
		if t.State != TransferRunning {
			ended++
		}
	}
	s.list = slices.DeleteFunc(s.list, func(t *Transfer) bool {
		if t.State == TransferRunning || ended <= maxTransfers {
			return false
		}
		ended--
		return true
	})
	return &t
}

func (s *transfers) add(t *Transfer, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.Incoming {
		s.received += int64(bytes)
	} else {
		s.sent += int64(bytes)
	}
	t.Bytes += int64(bytes)
	t.Updated = s.clock.Now()
}

// end sets the final state of a transfer that is still running.
func (s *transfers) end(t *Transfer, state TransferState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.State == TransferRunning {
		t.State = state
		t.Updated = s.clock.Now()
	}
}

// refuse ends a transfer that does not fit on the disk, and reports whether this is the first
// refusal in a row.
func (s *transfers) refuse(t *Transfer, why string) (news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.State, t.Refused, t.Updated = TransferRefused, why, s.clock.Now()
	return !t.again
}

// expected returns the outstanding bytes of the incoming transfers that started before the given
// one. Counting only earlier transfers keeps two transfers from refusing each other.
func (s *transfers) expected(before *Transfer) (bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.list {
		if t == before {
			break
		}
		if t.Incoming && t.State == TransferRunning {
			bytes += max(0, t.Total-t.Bytes)
		}
	}
	return bytes
}

// catchingUp reports whether this node is sending a Raft snapshot of the shard, or sent one so
// recently that the receiver may still be catching up.
func (s *transfers) catchingUp(shard base.ShardID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	return slices.ContainsFunc(s.list, func(t *Transfer) bool {
		return !t.Incoming && t.Shard == shard && (t.State == TransferRunning ||
			t.State == TransferDone && now.Sub(t.Updated) < max(catchUpMin, catchUpTimes*t.Updated.Sub(t.Started)))
	})
}

func (s *transfers) snapshot() []Transfer {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]Transfer, len(s.list))
	for i, t := range s.list {
		out[i] = *t
	}
	return out
}

func (s *transfers) bytes() (sent, received int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent, s.received
}
