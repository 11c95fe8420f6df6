package raftmeta

import (
	"errors"
	"fmt"
	"slices"
)

// PlanReplaceLost returns the moves that replace lost replicas, and corrupt replicas that the rest
// of the shard can do without. A replacement gets a new ID on the same node, or on another node if
// the original was removed; see [KeepReplicas]. Moving shards are skipped, because their move
// replaces such replicas.
//
// The error is an *Error, or several joined: Unrecoverable if a shard's surviving or live voters
// are not a quorum, or NotEnoughBrokers if there is no other node. The moves for the other shards
// are returned along with the error. A shard without partitions has no data to lose, so its lack of
// a quorum is not reported.
func PlanReplaceLost(img *Image) ([]*MoveShard, error) {
	var moves []*MoveShard
	var down, lost, stuck []ShardID
	l := newLoad(img)
	for s := range img.Shards() {
		if s.Moving() || !s.Lost() && !img.repairable(s) {
			continue
		}
		switch majority := img.quorum(s); {
		case majority != quorumLive && s.Partitions == 0:
			continue
		case majority == quorumDown:
			down = append(down, s.ID)
			continue
		case majority == quorumLost:
			lost = append(lost, s.ID)
			continue
		}
		nodes, ok := l.without(s, img.gone)
		if !ok {
			stuck = append(stuck, s.ID)
			continue
		}
		m := s.to(nodes)
		for _, r := range s.Replicas {
			if (r.State == ReplicaLost || r.State == ReplicaDamaged) && !slices.Contains(m.Voters, r.Node) && !slices.Contains(m.Observers, r.Node) {
				if b := img.Broker(r.Node); b != nil && !b.Removed {
					m.Observers = append(m.Observers, r.Node)
				}
			}
		}
		moves = append(moves, m)
	}
	var errs []error
	if len(down) > 0 {
		errs = append(errs, reject(Unrecoverable, "%s (%s) lost replicas with a node's data directory and cannot replace them without a quorum: start "+
			"the nodes that are down (%s)", plural(len(down), "shard"), join10(down), join10(img.down(down))))
	}
	if len(lost) > 0 {
		errs = append(errs, reject(Unrecoverable, "%s (%s) lost quorum permanently because data directories were lost; if a node has the last replica, "+
			"\"leat cluster recover\" continues from it; other partitions are unavailable until their topics are deleted", plural(len(lost), "shard"), join10(lost)))
	}
	if len(stuck) > 0 {
		errs = append(errs, l.tooFew(fmt.Sprintf("%s (%s)", plural(len(stuck), "shard"), join10(stuck)), img.Shard(stuck[0]).Factor))
	}
	return moves, errors.Join(errs...)
}

// gone reports whether a node has been removed.
func (img *Image) gone(node NodeID) bool {
	b := img.Broker(node)
	return b != nil && b.Removed
}

// without returns the shard's nodes with a substitute for each node that is gone, or false if there are too few
// substitutes.
func (l *load) without(s *Shard, gone func(NodeID) bool) ([]NodeID, bool) {
	nodes := slices.Clone(s.Preferred)
	for i, n := range nodes {
		if !gone(n) {
			continue
		}
		to, ok := l.pick(l.sizeOf(s), nodes)
		if !ok {
			return nil, false
		}
		nodes[i] = to
		l.add(l.sizeOf(s), nodes[i:i+1], nil)
	}
	return nodes, true
}

// repairable reports whether the shard has a corrupt replica that can be replaced.
func (img *Image) repairable(s *Shard) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.State == ReplicaDamaged && img.checkReplaceable(s, r) == nil })
}

// PlanLoseReplica returns the command that the node of a corrupt replica should propose: a
// LoseReplica, or first the metadata version upgrade that it requires. It returns nil if the
// replica is already being replaced or is gone.
//
// The error is an *Error, as for the command itself or for [PlanVersion].
func PlanLoseReplica(img *Image, shard ShardID, replica ReplicaID) (Command, error) {
	s := img.Shard(shard)
	if s == nil {
		return nil, nil
	}
	r, ok := s.Replica(replica)
	if !ok || !r.State.Stays() && r.State != ReplicaRemoving {
		return nil, nil
	}
	if err := img.checkReplaceable(s, r); err != nil {
		return nil, err
	}
	raise, err := PlanVersion(img, MetadataV3)
	switch {
	case err != nil:
		return nil, err
	case raise != nil:
		return raise, nil
	}
	return &LoseReplica{Shard: shard, Replica: replica}, nil
}

// PlanRebuild returns the command that registers a node that is discarding its unusable data
// directory: a RebuildBroker, or first the metadata version upgrade that it requires. others lists
// further nodes whose directories will be discarded.
//
// The error is an *Error: Unrecoverable if a shard would lose its quorum, or an error from
// [PlanVersion].
func PlanRebuild(img *Image, r RegisterBroker, others []NodeID) (Command, error) {
	if err := img.checkDirectoryLoss(r.Node, others); err != nil {
		return nil, err
	}
	raise, err := PlanVersion(img, MetadataV3)
	switch {
	case err != nil:
		return nil, err
	case raise != nil:
		return raise, nil
	}
	return &RebuildBroker{r}, nil
}
