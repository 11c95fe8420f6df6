package raftmeta

import (
	"fmt"
	"slices"
)

// Membership is the membership of a Raft group, as reported by the group itself.
type Membership struct {
	Voters    []ReplicaID
	Observers []ReplicaID // non-voting, permanently or until promoted
	Leader    ReplicaID   // 0 if unknown
	// Down lists the unresponsive voters: those on fenced nodes, and those that the leader knows to
	// be down. Lost replicas need not be listed.
	Down []ReplicaID
}

// Has reports whether the replica is in the group.
func (m Membership) Has(id ReplicaID) bool {
	return slices.Contains(m.Voters, id) || slices.Contains(m.Observers, id)
}

// hasQuorumWithout reports whether the responsive voters still form a quorum after the replica is
// removed.
func (m Membership) hasQuorumWithout(s *Shard, id ReplicaID) bool {
	if !slices.Contains(m.Voters, id) {
		return true
	}
	up := 0
	for _, v := range m.Voters {
		r, known := s.Replica(v)
		if v != id && known && r.State != ReplicaLost && !slices.Contains(m.Down, v) {
			up++
		}
	}
	return up > (len(m.Voters)-1)/2
}

// StepKind is the action of a Step.
type StepKind uint8

// The step kinds.
const (
	// StepNone means that there is nothing to do.
	StepNone StepKind = iota
	// StepAddObserver adds the replica to the Raft group as a non-voting member.
	StepAddObserver
	// StepPromote promotes the non-voting replica to a voter. If the replica has not caught up yet,
	// wait and call NextStep again.
	StepPromote
	// StepRemove removes the replica from the Raft group.
	StepRemove
	// StepTransfer transfers leadership to the replica.
	StepTransfer
	// StepPropose proposes Command to the metadata shard.
	StepPropose
)

// String returns the name of the kind.
func (k StepKind) String() string {
	switch k {
	case StepNone:
		return "none"
	case StepAddObserver:
		return "add observer"
	case StepPromote:
		return "promote"
	case StepRemove:
		return "remove"
	case StepTransfer:
		return "transfer"
	case StepPropose:
		return "propose"
	}
	return fmt.Sprintf("StepKind(%d)", uint8(k))
}

// A Step is the next action in the move of a shard.
type Step struct {
	Kind    StepKind
	Replica Replica // the replica that the action applies to
	Command Command // for StepPropose
}

// NextStep returns the next step in the move of a shard, given the membership of its Raft group.
// The shard's leader executes the step, waits until the Image or the group reflects it, and calls
// NextStep again. A new leader can resume from the same two inputs.
//
// Voters change one at a time. A new replica is promoted once it has caught up, and before an old
// voter is removed. The group therefore has at most one voter more than its original or target
// size, and a failure during the move is no worse than a failure before it.
//
// Lost replicas are removed first. A corrupt replica gives up leadership. No voter is removed unless
// another one is intact, and the remaining responsive voters form a quorum. Otherwise there is
// nothing to do until a node returns or the move is retargeted.
func NextStep(s *Shard, m Membership) Step {
	if !s.Moving() {
		return Step{}
	}
	propose := func(r Replica, state ReplicaState) Step {
		return Step{Kind: StepPropose, Replica: r, Command: &AdvanceMove{Shard: s.ID, Version: s.Version, Replica: r.ID, State: state}}
	}
	blocked := false
	for _, r := range slices.Concat(s.orphans(m), s.Replicas) {
		if r.State == ReplicaLost || r.State == ReplicaLeaving {
			if !m.Has(r.ID) {
				return propose(r, ReplicaGone)
			}
			if !m.hasQuorumWithout(s, r.ID) {
				blocked = true
				continue
			}
			if r.ID == m.Leader {
				if to, ok := s.successor(m); ok {
					return Step{Kind: StepTransfer, Replica: to}
				}
			}
			return Step{Kind: StepRemove, Replica: r}
		}
	}
	// New replicas are built from the leader's data, so the leader must not be corrupt.
	if lead, ok := s.Replica(m.Leader); ok && lead.State == ReplicaDamaged {
		if to, ok := s.successor(m); ok {
			return Step{Kind: StepTransfer, Replica: to}
		}
	}
	for _, r := range s.Replicas {
		switch {
		case r.State == ReplicaAdding && slices.Contains(m.Voters, r.ID):
			return propose(r, ReplicaVoter)
		case (r.State == ReplicaRemoving || r.State == ReplicaDamaged) && !m.Has(r.ID):
			return propose(r, ReplicaLeaving)
		}
	}
	var promote, wait *Replica
	for i, r := range s.Replicas {
		if r.State != ReplicaAdding && r.State != ReplicaAddingObserver {
			continue
		}
		if !m.Has(r.ID) {
			// A group has at most one replica per node, so the old replica must leave first.
			if !s.occupied(r.Node, r.ID, m) {
				return Step{Kind: StepAddObserver, Replica: r}
			}
			wait = &s.Replicas[i]
			continue
		}
		if r.State == ReplicaAdding && promote == nil {
			promote = &s.Replicas[i]
		}
	}
	if promote != nil && len(m.Voters) <= len(s.Target) {
		return Step{Kind: StepPromote, Replica: *promote}
	}
	r, ok := s.nextToRemove(m, promote == nil && wait != nil)
	if ok && m.hasQuorumWithout(s, r.ID) && (!slices.Contains(m.Voters, r.ID) || s.hasIntactVoter(m, r.ID)) {
		if r.ID == m.Leader {
			if to, ok := s.successor(m); ok {
				return Step{Kind: StepTransfer, Replica: to}
			}
		}
		return propose(r, ReplicaLeaving)
	}
	if promote != nil {
		return Step{Kind: StepPromote, Replica: *promote}
	}
	if wait != nil || blocked || ok || s.Damaged() {
		return Step{}
	}
	return Step{Kind: StepPropose, Command: &CompleteMove{Shard: s.ID, Version: s.Version}}
}

// orphans returns, as lost replicas, the group members that the shard no longer lists. Such a
// replica was dropped before it had joined the group, and was then added anyway by a leader with a
// stale image or by a delayed request. It prevents its node from getting another replica. Members
// whose IDs the image has not allocated yet are ignored.
func (s *Shard) orphans(m Membership) []Replica {
	var all []Replica
	for _, id := range slices.Concat(m.Voters, m.Observers) {
		if _, known := s.Replica(id); !known && id < s.NextReplica {
			all = append(all, Replica{ID: id, State: ReplicaLost})
		}
	}
	return all
}

// occupied reports whether the group has another replica on the node.
func (s *Shard) occupied(node NodeID, id ReplicaID, m Membership) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Node == node && r.ID != id && m.Has(r.ID) })
}

// nextToRemove chooses among the replicas that are marked for removal. It prefers an observer or an
// unresponsive voter, then, if waiting is set, a replica that blocks its replacement on the same
// node. The leader goes last.
func (s *Shard) nextToRemove(m Membership, waiting bool) (Replica, bool) {
	best, bestRank := Replica{}, 0
	for _, r := range s.Replicas {
		if r.State != ReplicaRemoving && (r.State != ReplicaDamaged || !s.hasIntactVoter(m, r.ID)) {
			continue
		}
		rank := 1
		if r.ID != m.Leader {
			rank += 1
		}
		if waiting && slices.ContainsFunc(s.Replicas, func(o Replica) bool { return o.Node == r.Node && o.State.Stays() }) {
			rank += 2
		}
		if slices.Contains(m.Observers, r.ID) || slices.Contains(m.Down, r.ID) {
			rank += 4
		}
		if rank > bestRank {
			best, bestRank = r, rank
		}
	}
	return best, bestRank > 0
}

// hasIntactVoter reports whether a responsive voter other than the given replica is not known to be
// corrupt.
func (s *Shard) hasIntactVoter(m Membership, than ReplicaID) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool {
		return r.ID != than && (r.State == ReplicaVoter || r.State == ReplicaRemoving) && slices.Contains(m.Voters, r.ID) && !slices.Contains(m.Down, r.ID)
	})
}

// successor returns the target of a leadership transfer: the first responsive voter in preferred
// order that stays in the group.
func (s *Shard) successor(m Membership) (Replica, bool) {
	for _, node := range s.Preferred {
		for _, r := range s.Replicas {
			if r.Node == node && r.ID != m.Leader && r.State.Stays() && slices.Contains(m.Voters, r.ID) && !slices.Contains(m.Down, r.ID) {
				return r, true
			}
		}
	}
	return Replica{}, false
}
