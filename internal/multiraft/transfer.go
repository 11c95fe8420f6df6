package multiraft

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Transfer describes the transfer of a Raft snapshot between two nodes. It has the part of a shard
// that the receiver lacks.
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
	// Bytes is the number of bytes transferred so far, of which interrupted transfers contributed
	// Resumed. Total is the estimated size, or 0 if unknown; it grows with the shard.
	Bytes   int64
	Resumed int64
	Total   int64
	// Remaining is the time that the rest takes at the average rate so far, or 0 if unknown.
	Remaining time.Duration
	Started   time.Time
	Updated   time.Time
	State     TransferState
	// Refused is the receiver's reason if State is TransferRefused.
	Refused string

	again     bool // the previous attempt was also refused
	announced bool
	phase     transferPhase
	// attempt is when the latest connection began. continued is set if that followed a pause.
	attempt   time.Time
	continued bool
}

// transferPhase is what a running Transfer is doing.
type transferPhase uint8

const (
	phaseSnapshot transferPhase = iota
	phaseSegments
	phasePaused
)

const (
	// pauseTimeout is how long a paused transfer waits for its next connection, which normally comes
	// within a second.
	pauseTimeout = time.Minute
	// pauseReported is how long it is reported as running meanwhile. No connection comes if the replica
	// was removed, or if a new leader has served it from its log.
	pauseReported = 5 * time.Second
)

// TransferState is the state of a Transfer.
type TransferState uint8

// The states of a Transfer.
const (
	TransferRunning TransferState = iota
	TransferDone
	// TransferFailed means that the transfer was aborted. It is resumed as a new Transfer for as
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

// lock locks s.mu, fails the transfers whose pause has timed out, and returns the time.
func (s *transfers) lock() time.Time {
	s.mu.Lock()
	now := s.clock.Now()
	for _, t := range s.list {
		if t.State == TransferRunning && t.phase == phasePaused && now.Sub(t.Updated) > pauseTimeout {
			t.State = TransferFailed
		}
	}
	return now
}

// begin starts a transfer, or continues the paused one for the same replica.
func (s *transfers) begin(t Transfer) *Transfer {
	now := s.lock()
	defer s.mu.Unlock()
	// A large transfer takes several connections, with a pause between them. It is reported as one transfer.
	for _, old := range s.list {
		if old.State == TransferRunning && old.phase == phasePaused && old.Shard == t.Shard && old.Replica == t.Replica && old.Incoming == t.Incoming {
			old.Index, old.Peer, old.Updated = t.Index, t.Peer, now
			old.phase, old.attempt, old.continued = phaseSnapshot, now, true
			return old
		}
	}
	t.Started, t.Updated, t.attempt = now, now, now
	// A receiver that lacks disk space refuses every retry. The retry replaces the refused transfer, so that the
	// refusals neither fill the list nor are each logged.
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

// resume credits a new transfer with the bytes that the receiver has staged earlier.
func (s *transfers) resume(t *Transfer, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.continued {
		t.Bytes, t.Resumed = bytes, bytes
	}
}

// estimate sets the bytes that are still to come.
func (s *transfers) estimate(t *Transfer, missing int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Total = t.Bytes + missing
}

// announce reports whether the start of a transfer is to be logged: once, unless it repeats a failed one.
func (s *transfers) announce(t *Transfer) (resumed int64, news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	news = !slices.ContainsFunc(s.list, func(old *Transfer) bool {
		return old.announced && old.State != TransferDone && old.Shard == t.Shard && old.Replica == t.Replica && old.Resumed == t.Resumed
	})
	t.announced = true
	return t.Resumed, news
}

func (s *transfers) setPhase(t *Transfer, phase transferPhase) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.phase, t.Updated = phase, s.clock.Now()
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
	s.lock()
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

// catchingUp returns the indexes of the shard's Raft snapshots that this node is sending, or sent so
// recently that they may not be installed yet. Segments need no Raft log.
func (s *transfers) catchingUp(shard base.ShardID) (indexes []base.RaftIndex) {
	now := s.lock()
	defer s.mu.Unlock()
	for _, t := range s.list {
		if !t.Incoming && t.Shard == shard && (t.State == TransferRunning && t.phase != phaseSegments ||
			t.State == TransferDone && now.Sub(t.Updated) < max(catchUpMin, catchUpTimes*t.Updated.Sub(t.attempt))) {
			indexes = append(indexes, t.Index)
		}
	}
	return indexes
}

func (s *transfers) snapshot() []Transfer {
	now := s.lock()
	defer s.mu.Unlock()
	out := make([]Transfer, len(s.list))
	for i, t := range s.list {
		out[i] = *t
		switch done := t.Bytes - t.Resumed; {
		case t.State != TransferRunning:
		case t.phase == phasePaused && now.Sub(t.Updated) > pauseReported:
			out[i].State = TransferFailed
		case done >= pieceBytes && t.Total > t.Bytes: // the first few bytes say nothing about the rate
			left := float64(now.Sub(t.Started)) * float64(t.Total-t.Bytes) / float64(done)
			out[i].Remaining = time.Duration(min(left, math.MaxInt64/2))
		}
	}
	return out
}

func (s *transfers) bytes() (sent, received int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent, s.received
}
