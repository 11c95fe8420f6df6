package raftmeta

import "slices"

// quorumState is the state of a shard's quorum according to an image. Without a quorum, a shard
// accepts neither writes nor membership changes.
type quorumState uint8

const (
	quorumLive quorumState = iota
	// quorumDown means that too many voters are on nodes that are down.
	quorumDown
	// quorumLost means that too many voters were lost with their directories. The loss is
	// permanent.
	quorumLost
)

// quorum returns the state of the shard's quorum. During a move, the image does not know the exact
// set of voters. A new replica counts once it is known to vote. A replica marked for removal counts
// if its node is live or had a replica before the move. Lost and leaving replicas always count,
// because they are removed promptly if there is a quorum. The metadata shard necessarily has a
// quorum whenever the metadata changes.
func (img *Image) quorum(s *Shard) quorumState {
	if s.Kind == ShardMetadata {
		return quorumLive
	}
	voters, left, live := img.voters(s, nil)
	switch {
	case live > voters/2:
		return quorumLive
	case left > voters/2:
		return quorumDown
	}
	return quorumLost
}

// voters counts the shard's voters by the rules of quorum: all of them, those that are not lost,
// and those that are live. Replicas on the nodes in gone count as lost.
func (img *Image) voters(s *Shard, gone []NodeID) (all, left, live int) {
	var nodes []NodeID // a group has one replica per node; only the oldest counts
	for _, r := range s.Replicas {
		b := img.Broker(r.Node)
		lost := r.State == ReplicaLost || slices.Contains(gone, r.Node)
		lives := !lost && b != nil && b.Live()
		switch r.State {
		case ReplicaVoter, ReplicaLeaving, ReplicaDamaged:
		case ReplicaLost:
			if s.Kind == ShardMetadata && !slices.Contains(s.Preferred, r.Node) && !slices.Contains(s.Before, r.Node) {
				continue // an observer
			}
		case ReplicaRemoving:
			if !lives && !slices.Contains(s.Before, r.Node) {
				continue
			}
		default:
			continue
		}
		if slices.Contains(nodes, r.Node) {
			continue
		}
		nodes = append(nodes, r.Node)
		if !lost {
			left++
		}
		if lives {
			live++
		}
	}
	return len(nodes), left, live
}

// checkDirectoryLoss returns an Unrecoverable error if a shard would lose its quorum without the
// replicas on node. others lists further nodes whose directories are unusable.
func (img *Image) checkDirectoryLoss(node NodeID, others []NodeID) *Error {
	others = slices.DeleteFunc(slices.Clone(others), func(n NodeID) bool { return n == node })
	var lost []ShardID
	for s := range img.ShardsOn(node) {
		if img.quorumNeeds(s, node, others) && (s.Partitions > 0 || s.Kind == ShardMetadata) {
			lost = append(lost, s.ID)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return reject(Unrecoverable, "%s (%s) would lose quorum without the data directory of node %d", plural(len(lost), "shard"), join10(lost), node)
}

// quorumNeeds reports whether node has a voter without which the shard has no quorum. Replicas on
// the nodes in gone count as lost.
func (img *Image) quorumNeeds(s *Shard, node NodeID, gone []NodeID) bool {
	_, before, _ := img.voters(s, gone)
	all, left, _ := img.voters(s, append(slices.Clone(gone), node))
	return left < before && left <= all/2
}

// checkReplaceable returns an Unrecoverable error unless a corrupt replica can be replaced. The
// other voters must have a live quorum, and at least one live voter must not be known to be
// corrupt.
func (img *Image) checkReplaceable(s *Shard, damaged Replica) *Error {
	others, live, whole := 0, 0, 0
	for _, r := range s.Replicas {
		if r.Node == damaged.Node {
			continue
		}
		switch r.State {
		case ReplicaVoter, ReplicaRemoving, ReplicaLeaving, ReplicaLost, ReplicaDamaged:
		default: // may have no data yet
			continue
		}
		others++
		if b := img.Broker(r.Node); r.State != ReplicaLost && b != nil && b.Live() {
			live++
			if r.State == ReplicaVoter || r.State == ReplicaRemoving {
				whole++
			}
		}
	}
	switch {
	case others == 0:
		return reject(Unrecoverable, "shard %d has a corrupt replica on node %d and no other replica: stop the node, "+
			"and run \"leat salvage\" to see and accept the loss", s.ID, damaged.Node)
	case live <= others/2:
		return reject(Unrecoverable, "shard %d has a corrupt replica on node %d, which cannot be replaced without a quorum of the other "+
			"replicas: start the nodes that are down (%s)", s.ID, damaged.Node, join10(img.down([]ShardID{s.ID})))
	case whole == 0:
		return reject(Unrecoverable, "shard %d has a corrupt replica on node %d and no live, intact replica to rebuild it from", s.ID, damaged.Node)
	}
	return nil
}

// down returns the nodes that are down or hung and have replicas of the shards, sorted.
func (img *Image) down(shards []ShardID) []NodeID {
	var nodes []NodeID
	for _, id := range shards {
		for _, r := range img.Shard(id).Replicas {
			if b := img.Broker(r.Node); r.State.Runs() && (b == nil || !b.Live() || img.hangs(r.Node)) {
				nodes = append(nodes, r.Node)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
