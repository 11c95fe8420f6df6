package raftmeta

import (
	"slices"
)

// PlanReplaceDead decides whether to rebuild the replicas of a dead node on other nodes. dead
// lists, in the order to consider them, the nodes that have sent no heartbeat for long enough. Only
// one node is replaced at a time.
//
// It returns the ReplaceBroker command, or nil if there is no node to replace, and the moves that
// [PlanUpkeep] will make of data shards as a result. The node also loses its vote on the metadata;
// see [PlanMetadata]. Once the node has returned and stayed up, a ReplaceBroker with Cancel ends the
// replacement. Only then does [PlanBalance] assign it replicas again.
//
// The error is an *Error that explains why a node is not replaced: NotEnoughBrokers if no other
// node can take its replicas, or Unrecoverable if so many nodes are down that a network partition
// is more likely.
func PlanReplaceDead(img *Image, dead []NodeID) (*ReplaceBroker, []*MoveShard, error) {
	for b := range img.Brokers() {
		if b.Replaced && img.hasData(b.ID) {
			return nil, nil, nil // one node at a time
		}
	}
	for _, node := range dead {
		b := img.Broker(node)
		if b == nil || b.Live() || b.Draining || b.Removed {
			continue
		}
		onlyVotes := !img.hasData(node)
		if onlyVotes && (b.Replaced || planDemotion(img, b) == nil) {
			continue
		}
		if err := img.checkMassOutage(); err != nil {
			return nil, nil, err
		}
		moves, err := img.evacuate(node)
		if len(moves) > 0 || onlyVotes {
			return &ReplaceBroker{BrokerEpoch: BrokerEpoch{node, b.Epoch}}, moves, nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, nil
}

// checkMassOutage returns an Unrecoverable *Error if the nodes that are down are more likely
// unreachable than dead.
func (img *Image) checkMassOutage() error {
	type rack struct{ nodes, live int }
	racks := make(map[string]*rack)
	var names []string
	all, live := 0, 0
	for b := range img.Brokers() {
		r := racks[b.rack()]
		if r == nil {
			r = new(rack)
			racks[b.rack()] = r
			names = append(names, b.rack())
		}
		all++
		r.nodes++
		if b.Live() {
			live++
			r.live++
		}
	}
	if live <= all/2 {
		return reject(Unrecoverable, "only %d of %s alive, which suggests a network partition; not rebuilding replicas", live, plural(all, "node"))
	}
	for _, name := range names {
		if r := racks[name]; r.nodes > 1 && r.live == 0 {
			return reject(Unrecoverable, "all %d nodes of rack %q are down, which suggests a network or power outage; not rebuilding replicas", r.nodes, name)
		}
	}
	return nil
}

// hasData reports whether any data shard has a current or planned voter on the node.
func (img *Image) hasData(node NodeID) bool {
	for s := range img.ShardsOn(node) {
		if s.Kind != ShardMetadata && slices.Contains(s.Voters(), node) {
			return true
		}
	}
	return false
}

// replaceDead returns the moves that carry out a ReplaceBroker. A node that returns keeps the
// replicas that it still has, and the moves that would replace them are canceled.
func replaceDead(img *Image) (moves []*MoveShard, err error) {
	for b := range img.Brokers() {
		switch {
		case !b.Replaced || b.Draining: // a draining node loses its replicas anyway
		case b.Live():
			for s := range img.ShardsOn(b.ID) {
				if m := s.cancelMoveFrom(img, b.ID); m != nil {
					moves = append(moves, m)
				}
			}
		case img.hasData(b.ID):
			if err = img.checkMassOutage(); err == nil {
				var off []*MoveShard
				off, err = img.evacuate(b.ID)
				moves = append(moves, off...)
			}
		}
	}
	return moves, err
}

// cancelMoveFrom returns the command that cancels a move whose only change is to take the replica
// off node. It returns nil if there is no such move or the replica cannot stay.
func (s *Shard) cancelMoveFrom(img *Image, node NodeID) *MoveShard {
	if s.Kind == ShardMetadata || !s.Moving() || slices.Contains(s.Target, node) || !slices.Contains(s.Before, node) {
		return nil
	}
	for _, n := range s.Before {
		if n != node && !slices.Contains(s.Target, n) {
			return nil
		}
	}
	if r, ok := s.On(node); !ok || r.State != ReplicaRemoving {
		return nil
	}
	m, err := cancel(img, s)
	if err != nil {
		return nil
	}
	return m
}
