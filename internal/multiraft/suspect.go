package multiraft

import (
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// Suspect starts an election without waiting for the election timeout, if this replica follows
// leader. Call it on each replica that has failed to connect to node, the leader's node. It does
// not block, and does nothing while that node has a connection for Raft messages to this one.
//
// The replica forgets its leader, so that it grants pre-votes. The successors, which should be
// listed in the same order on all replicas, then campaign one after another, half a tick apart.
// They stop when the term changes, the node reconnects, or two election timeouts have passed.
//
// A campaign is Raft's ordinary pre-vote, so a wrong suspicion deposes the leader only if a quorum
// shares it.
func (s *Shard) Suspect(leader base.ReplicaID, node base.NodeID, successors []base.ReplicaID) {
	n := s.node
	if n.enter() != nil {
		return
	}
	defer n.leave()
	known, term, ok := s.leader()
	if !ok || known != leader || leader == s.replica || n.cfg.Transport.receivesFrom(node) || s.suspected.Swap(term) == term {
		return
	}
	s.forgotten.Store(&leader)
	s.forgetLeader(term)
	own, slots := slices.Index(successors, s.replica), len(successors)
	n.wg.Go(func() {
		defer s.suspected.CompareAndSwap(term, 0)
		if own >= 0 {
			s.campaignInSlots(node, term, own, slots)
		}
	})
}

// campaignInSlots campaigns in one of every slots time slots, while term has no reachable leader. own is the number
// of that slot.
func (s *Shard) campaignInSlots(node base.NodeID, term uint64, own, slots int) {
	n := s.node
	// A tick is at least a round trip. A pre-vote therefore reaches the next successor before its
	// slot, and the two do not split the vote.
	slotTime := n.cfg.Tick / 2
	// A replica that does not suspect the leader grants pre-votes after one election timeout.
	end := time.Now().Add(2 * time.Duration(n.cfg.ElectionTicks) * n.cfg.Tick)
	// The first half slot lets the other replicas forget the leader.
	timer := time.NewTimer(slotTime/2 + time.Duration(own)*slotTime)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-n.done:
			return
		}
		if _, now, _ := s.Leader(); now != term || n.cfg.Transport.receivesFrom(node) || time.Now().After(end) {
			return
		}
		s.expireElectionTimer()
		timer.Reset(time.Duration(slots) * slotTime)
	}
}

// forgetLeader makes the replica a follower without a leader, if it is still in term. Its term and
// vote stay. dragonboat takes the sender of a heartbeat for the leader, and 0 for no leader; it
// drops the response for lack of an address.
func (s *Shard) forgetLeader(term uint64) {
	s.inject(pb.Message{Type: pb.Heartbeat, Term: term}, 1)
}

// expireElectionTimer advances the replica's election timer by the longest randomized timeout.
func (s *Shard) expireElectionTimer() {
	c := &s.node.cfg
	// A tick also sets the clock of the replica's request deadlines, until the next real tick. This
	// value is never behind that clock, which would make new requests expire early. It is ahead by as
	// long as the process has been paused, so requests to the suspected leader may expire sooner.
	ticks := uint64(time.Since(s.node.opened) / c.Tick)
	s.inject(pb.Message{Type: pb.LocalTick, From: uint64(s.replica), Hint: ticks}, 2*c.ElectionTicks-1)
}

// RaiseTerm makes the replica campaign in a term above the given one, unless it has reached that. It does not block. A leader
// has every entry, and so usually wins within a round trip and two fsyncs.
func (s *Shard) RaiseTerm(term uint64) {
	if _, now, _ := s.Leader(); now < term {
		s.inject(pb.Message{Type: pb.NoOP, From: uint64(s.replica), Term: term}, 1)
		s.inject(pb.Message{Type: pb.TimeoutNow, From: uint64(s.replica), Term: term}, 1)
	}
}

// inject passes count copies of m to the local replica.
func (s *Shard) inject(m pb.Message, count int) {
	r := s.node.cfg.Transport.raft.Load()
	if r == nil {
		return
	}
	m.ShardID, m.To = uint64(s.id), uint64(s.replica)
	_ = r.deliver(func() { r.receive("", slices.Repeat([]pb.Message{m}, count)) }) // fails only if the node is closing or has failed
}

// receivesFrom reports whether a node has an open connection for Raft messages to this node.
func (t *Transport) receivesFrom(node base.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.conns {
		if c.accepted && c.purpose == purposeMessages && c.peer.Node == node {
			return true
		}
	}
	return false
}
