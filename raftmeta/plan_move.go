package raftmeta

import "slices"

// to returns the move that places the shard's voters on nodes and keeps its observers.
func (s *Shard) to(nodes []NodeID) *MoveShard {
	m := &MoveShard{Shard: s.ID, Version: s.Version, Voters: nodes, Observers: slices.Clone(s.Observers)}
	if !s.Moving() {
		for _, r := range s.Replicas {
			if r.State == ReplicaObserver {
				m.Observers = append(m.Observers, r.Node)
			}
		}
	}
	m.Observers = slices.DeleteFunc(m.Observers, func(n NodeID) bool { return slices.Contains(nodes, n) })
	return m
}

// replace returns the leader preference for a new set of nodes. Remaining nodes keep their
// positions. New nodes take the positions of departing nodes, or go last.
func replace(preferred, nodes []NodeID) []NodeID {
	var come []NodeID
	for _, node := range nodes {
		if !slices.Contains(preferred, node) {
			come = append(come, node)
		}
	}
	var order []NodeID
	for _, node := range preferred {
		switch {
		case slices.Contains(nodes, node):
			order = append(order, node)
		case len(come) > 0:
			order, come = append(order, come[0]), come[1:]
		}
	}
	return append(order, come...)
}
