package raftmeta

import (
	"errors"
	"fmt"
	"slices"
)

// redirect retargets moves in progress whose destination node is gone. The replica stays on its
// original node if possible, or else goes to another node. A node that had a replica before the
// move keeps it, as it would without a move, unless the node was removed.
//
// It also returns the shards whose moves cannot progress until a node returns, and an error that
// names them: an *Error with code NotEnoughBrokers, or Unrecoverable for shards without a live
// quorum, or both joined.
func redirect(img *Image, gone []NodeID) (moves []*MoveShard, waiting []ShardID, err error) {
	isGone := func(n NodeID) bool { return slices.Contains(gone, n) || img.gone(n) }
	l := newLoad(img)
	l.eligible = slices.DeleteFunc(l.eligible, img.hangs) // or a move would alternate between two of them
	var down []ShardID
	for s := range img.Shards() {
		if s.Kind == ShardMetadata || !s.Moving() || !slices.ContainsFunc(s.Replicas, func(r Replica) bool { return isGone(r.Node) }) {
			continue
		}
		if majority := img.quorum(s); majority != quorumLive {
			if majority == quorumDown {
				down = append(down, s.ID)
			}
			continue
		}
		nodes := slices.Clone(s.Preferred)
		stuck := false
		for i, n := range nodes {
			if !isGone(n) || slices.Contains(s.Before, n) && !img.gone(n) {
				continue
			}
			if to, ok := l.substitute(s, nodes); ok {
				nodes[i] = to
			} else {
				stuck = true
			}
		}
		if !slices.Equal(nodes, s.Preferred) {
			l.remove(l.sizeOf(s), s.Preferred, s.Preferred)
			l.add(l.sizeOf(s), nodes, nodes)
			moves = append(moves, s.to(nodes))
		}
		// The last departing voter is removed only when the target voters have a live quorum.
		here := slices.DeleteFunc(nodes, isGone)
		if stuck || len(here) <= len(s.Target)/2 {
			waiting = append(waiting, s.ID)
		}
	}
	l.balanceLeaders(moves)
	var errs []error
	if len(waiting) > 0 {
		errs = append(errs, reject(NotEnoughBrokers, "%s for nodes that are down (%s): start those nodes, or drain them if other nodes can take their place", movesWait(waiting), join10(img.down(waiting))))
	}
	if len(down) > 0 {
		errs = append(errs, reject(Unrecoverable, "%s for a quorum: start the nodes that are down (%s)", movesWait(down), join10(img.down(down))))
	}
	return moves, waiting, errors.Join(errs...)
}

func movesWait(shards []ShardID) string {
	return fmt.Sprintf("moves of %s (%s) are waiting", plural(len(shards), "shard"), join10(shards))
}

// substitute returns a replacement destination for a replica of a moving shard whose target is
// nodes. It prefers a node that still has a replica.
func (l *load) substitute(s *Shard, nodes []NodeID) (NodeID, bool) {
	for _, r := range s.Replicas {
		if r.State == ReplicaRemoving && slices.Contains(l.eligible, r.Node) && !slices.Contains(nodes, r.Node) {
			return r.Node, true
		}
	}
	return l.pick(l.sizeOf(s), nodes)
}
