package raftmeta

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// PlanDrain returns the moves that take all data shards off a node. The node may be up or down, but
// must have been marked by [DrainBroker]. Shards that are already moving off the node are skipped.
// An empty result without an error means that the node has no data shards left, or that all of them
// are moving.
//
// The error is an *Error, or two of them joined: UnknownNode, NodeRemoved, InvalidRequest if the
// node is not draining, NotEnoughBrokers if a shard has no other node to move to, or Unrecoverable
// if a shard has no live quorum. The moves for the other shards are returned along with the error.
func PlanDrain(img *Image, node NodeID) ([]*MoveShard, error) {
	b, refusal := img.present(node)
	if refusal != nil {
		return nil, refusal
	}
	if !b.Draining {
		return nil, reject(InvalidRequest, "node %d is not draining", node)
	}
	moves, err := img.evacuate(node)
	unable, _ := img.stranded(node)
	return moves, errors.Join(err, unable)
}

// planDeleteEmpty returns the commands that delete the empty shards which block the drain of a
// node, or first the metadata version upgrade that they require. moves is the result of PlanDrain.
//
// A shared shard outlives its topics. If a topic with one replica is deleted and its node dies, the
// shard has no quorum and can never move, although nothing would be lost with it. Empty shards that
// can move are kept, so that an ordinary drain does not raise the version and prevent a rollback.
func planDeleteEmpty(img *Image, node NodeID, moves []*MoveShard) []Command {
	var commands []Command
	for s := range img.ShardsOn(node) {
		if s.Kind == ShardMetadata || s.Partitions > 0 {
			continue
		}
		isLeaving := img.quorum(s) == quorumLive && !slices.Contains(s.Voters(), node)
		canMove := slices.ContainsFunc(moves, func(m *MoveShard) bool { return m.Shard == s.ID })
		if !isLeaving && !canMove {
			commands = append(commands, &DeleteShard{Shard: s.ID})
		}
	}
	if len(commands) == 0 {
		return nil
	}
	raise, err := PlanVersion(img, MetadataV11)
	switch {
	case err != nil:
		return nil // a node is too old, so these shards are reported like those that have data
	case raise != nil:
		return []Command{raise}
	}
	return commands
}

// evacuate returns the moves that take all data shards off a node that is not eligible for new
// replicas. The error is a NotEnoughBrokers *Error if a shard has no other node to move to.
func (img *Image) evacuate(node NodeID) ([]*MoveShard, error) {
	l := newLoad(img)
	var moves []*MoveShard
	var stuck []*Shard
	// The largest go first, so that the smaller ones can even out the result.
	largestFirst := func(a, b *Shard) int { return cmp.Compare(l.sizeOf(b).weight, l.sizeOf(a).weight) }
	for _, s := range slices.SortedStableFunc(img.ShardsOn(node), largestFirst) {
		old, replica := s.Voters(), l.sizeOf(s)
		if s.Kind == ShardMetadata || !slices.Contains(old, node) || img.quorum(s) != quorumLive {
			continue
		}
		rest := slices.DeleteFunc(slices.Clone(old), func(n NodeID) bool { return n == node })
		other, ok := l.pick(replica, rest)
		if !ok {
			stuck = append(stuck, s)
			continue
		}
		nodes := replace(s.Preferred, append(rest, other))
		l.remove(replica, old, s.Preferred)
		l.add(replica, nodes, nodes)
		moves = append(moves, s.to(nodes))
	}
	l.balanceLeaders(moves)
	if len(stuck) == 0 {
		return moves, nil
	}
	slices.SortFunc(stuck, func(a, b *Shard) int { return cmp.Compare(a.ID, b.ID) })
	ids := make([]ShardID, len(stuck))
	for i, s := range stuck {
		ids[i] = s.ID
	}
	return moves, l.tooFew(cannotHandOver(node, ids), stuck[0].targetFactor())
}

func cannotHandOver(node NodeID, shards []ShardID) string {
	return fmt.Sprintf("node %d cannot hand over %s (%s)", node, plural(len(shards), "shard"), join10(shards))
}

// Stranded returns an Unrecoverable error, as PlanDrain does, if a drain cannot progress because
// none of the node's remaining data shards has a live quorum. It returns nil if any of them has a
// quorum, or if the node has none.
func Stranded(img *Image, node NodeID) error {
	err, others := img.stranded(node)
	if others {
		return nil
	}
	return err
}

// stranded returns an error that names the shards on a node that have no live quorum, and reports
// whether the node has other data shards.
func (img *Image) stranded(node NodeID) (err error, others bool) {
	var down, lost []ShardID
	for s := range img.ShardsOn(node) {
		switch img.quorum(s) {
		case quorumDown:
			down = append(down, s.ID)
		case quorumLost:
			lost = append(lost, s.ID)
		default:
			others = others || s.Kind != ShardMetadata
		}
	}
	var errs []error
	if len(down) > 0 {
		errs = append(errs, reject(Unrecoverable, "%s without a quorum: start the nodes that are down (%s), with an empty directory if theirs is lost", cannotHandOver(node, down), join10(img.down(down))))
	}
	if len(lost) > 0 {
		errs = append(errs, reject(Unrecoverable, "%s whose quorum was lost with the data directories of other nodes: "+
			"delete the topics that are unavailable, or cancel the drain and keep using the node", cannotHandOver(node, lost)))
	}
	return errors.Join(errs...), others
}
