package raftmeta

import (
	"fmt"
	"slices"
)

// A Shard is a Raft group that replicates either a set of partitions (a data shard) or the
// metadata. It is the unit of replication, leadership and reassignment: Kafka clients see a shard's
// replicas and leader as those of each of its partitions. A Shard is immutable.
type Shard struct {
	ID   ShardID
	Kind ShardKind
	// Topic is the topic that owns a dedicated shard.
	Topic TopicID
	// Factor is the replication factor of the shard's partitions. A move to another factor updates
	// it on completion.
	Factor int

	// Initial lists the group's initial members, which have replica IDs 1, 2, ... in this order.
	// Replicas with higher IDs join the existing group. Initial never changes.
	Initial []NodeID
	// Replicas lists all replicas in ID order, including those being added or removed.
	Replicas []Replica
	// Preferred lists the nodes of the voters, or of the target voters during a move, in order of
	// leader preference.
	Preferred []NodeID
	// Target and Observers list the target nodes of the voters and of the non-voting replicas. Both
	// are sorted, and nil unless the shard is moving.
	Target    []NodeID
	Observers []NodeID
	// Before is the value of Preferred before the move, which canceling the move restores. It is
	// nil unless the shard is moving.
	Before []NodeID
	// NextReplica is the next replica ID to allocate. IDs are never reused.
	NextReplica ReplicaID

	// Partitions is the number of partitions in the shard.
	Partitions int
	// Version increases with every change except changes to Partitions. A command carries the
	// version that it was planned on.
	Version uint64
}

// ShardKind identifies what a shard replicates.
type ShardKind uint8

// The shard kinds. Their values are persisted.
const (
	ShardMetadata  ShardKind = iota // the metadata itself
	ShardShared                     // partitions of any topic with its replication factor
	ShardDedicated                  // partitions of one topic (leat.dedicated.shards)
	shardKinds
)

// String returns the kind in lower case.
func (k ShardKind) String() string {
	switch k {
	case ShardMetadata:
		return "metadata"
	case ShardShared:
		return "shared"
	case ShardDedicated:
		return "dedicated"
	}
	return fmt.Sprintf("ShardKind(%d)", uint8(k))
}

// A Replica is a member of a shard's Raft group on a node.
type Replica struct {
	Node  NodeID
	ID    ReplicaID
	State ReplicaState
}

// ReplicaState is the role of a replica in its Raft group.
type ReplicaState uint8

// The replica states. Their values are persisted.
const (
	// ReplicaVoter is a voting member.
	ReplicaVoter ReplicaState = iota
	// ReplicaObserver is a permanent non-voting member (a Raft learner).
	ReplicaObserver
	// ReplicaAdding is a future voter that is being added as a learner or is catching up.
	ReplicaAdding
	// ReplicaAddingObserver is being added as an observer.
	ReplicaAddingObserver
	// ReplicaRemoving is still a voter or observer, but is marked for removal. Retargeting the move
	// may keep it.
	ReplicaRemoving
	// ReplicaLeaving is being removed, and can no longer be kept.
	ReplicaLeaving
	// ReplicaLost belonged to a directory that its node no longer has, or was given up by
	// [LoseMetadata]. It must not be started, and must be removed.
	ReplicaLost
	// ReplicaGone never appears in a Shard. AdvanceMove uses it to report that a replica has left
	// the Raft group.
	ReplicaGone
	// ReplicaDamaged is a replica in which its node has found corrupt data. It remains a voter or
	// observer, and serves its intact data, until it has been replaced.
	ReplicaDamaged
	replicaStates
)

// String returns the state in lower case.
func (s ReplicaState) String() string {
	switch s {
	case ReplicaVoter:
		return "voter"
	case ReplicaObserver:
		return "observer"
	case ReplicaAdding:
		return "adding"
	case ReplicaAddingObserver:
		return "adding observer"
	case ReplicaRemoving:
		return "removing"
	case ReplicaLeaving:
		return "leaving"
	case ReplicaLost:
		return "lost"
	case ReplicaGone:
		return "gone"
	case ReplicaDamaged:
		return "damaged"
	}
	return fmt.Sprintf("ReplicaState(%d)", uint8(s))
}

// Stays reports whether a replica in this state remains in the group after the shard's move has
// completed.
func (s ReplicaState) Stays() bool {
	switch s {
	case ReplicaVoter, ReplicaObserver, ReplicaAdding, ReplicaAddingObserver:
		return true
	}
	return false
}

// Runs reports whether a replica in this state should be running, provided that it is in the Raft
// group.
func (s ReplicaState) Runs() bool { return s != ReplicaLost }

// Moving reports whether the shard's replicas are being changed.
func (s *Shard) Moving() bool { return s.Target != nil }

// Lost reports whether the shard has a replica whose directory is gone.
func (s *Shard) Lost() bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.State == ReplicaLost })
}

// Damaged reports whether the shard has a corrupt replica.
func (s *Shard) Damaged() bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.State == ReplicaDamaged })
}

// Replica returns the replica with the given ID.
func (s *Shard) Replica(id ReplicaID) (Replica, bool) {
	i := slices.IndexFunc(s.Replicas, func(r Replica) bool { return r.ID == id })
	if i < 0 {
		return Replica{}, false
	}
	return s.Replicas[i], true
}

// On returns the replica that should run on the node, or false if the node has none or only a lost
// one. If there are two, it returns the older, which runs until it is known to have left the group.
// Only then does its replacement start.
func (s *Shard) On(node NodeID) (Replica, bool) {
	i := slices.IndexFunc(s.Replicas, func(r Replica) bool { return r.Node == node && r.State.Runs() })
	if i < 0 {
		return Replica{}, false
	}
	return s.Replicas[i], true
}

// Voters returns the nodes of the voters, or of the target voters during a move, in replica ID
// order. The caller owns the slice.
func (s *Shard) Voters() []NodeID {
	var nodes []NodeID
	for _, r := range s.Replicas {
		switch {
		case r.State == ReplicaVoter, r.State == ReplicaAdding,
			(r.State == ReplicaLost || r.State == ReplicaDamaged) && !s.Moving() && slices.Contains(s.Preferred, r.Node):
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// Joins reports whether a replica joins the existing group, rather than being an initial member.
func (s *Shard) Joins(id ReplicaID) bool { return id > ReplicaID(len(s.Initial)) }

// clone returns a mutable copy with the next version.
func (s *Shard) clone() *Shard {
	c := *s
	c.Replicas = slices.Clone(s.Replicas)
	c.Version++
	return &c
}

// add adds a replica with a new ID.
func (s *Shard) add(node NodeID, state ReplicaState) {
	s.Replicas = append(s.Replicas, Replica{Node: node, ID: s.NextReplica, State: state})
	s.NextReplica++
}

func (s *Shard) encode(e *encoder) {
	e.uvarint(uint64(s.ID))
	e.byte(byte(s.Kind))
	e.id(s.Topic)
	e.uvarint(uint64(s.Factor))
	numbers(e, s.Initial)
	list(e, s.Replicas, func(e *encoder, r Replica) {
		e.uvarint(uint64(r.Node))
		e.uvarint(uint64(r.ID))
		e.byte(byte(r.State))
	})
	numbers(e, s.Preferred)
	numbers(e, s.Target)
	numbers(e, s.Observers)
	numbers(e, s.Before)
	e.uvarint(uint64(s.NextReplica))
	e.uvarint(s.Version)
}

// decodeShard decodes every field except Partitions, which is derived from the topics.
func decodeShard(d *decoder) *Shard {
	s := &Shard{
		ID:      takeNumber[ShardID](d),
		Kind:    ShardKind(d.byte()),
		Topic:   d.id(),
		Factor:  int(d.int32()),
		Initial: takeNumbers[NodeID](d),
		Replicas: takeList(d, 3, func(d *decoder) Replica {
			r := Replica{Node: takeNumber[NodeID](d), ID: takeNumber[ReplicaID](d), State: ReplicaState(d.byte())}
			if r.State == ReplicaGone || r.State >= replicaStates {
				d.fail("invalid replica state %d", r.State)
			}
			return r
		}),
		Preferred:   takeNumbers[NodeID](d),
		Target:      takeNumbers[NodeID](d),
		Observers:   takeNumbers[NodeID](d),
		Before:      takeNumbers[NodeID](d),
		NextReplica: takeNumber[ReplicaID](d),
		Version:     d.uvarint(),
	}
	if s.Kind >= shardKinds {
		d.fail("invalid shard kind %d", s.Kind)
	}
	return s
}
