package raftmeta

import (
	"cmp"
	"slices"
)

// PlanBalance returns a minimal set of moves that balances replicas across the active nodes, for
// example after a node has joined or left. Afterwards, replica counts differ by at most one, unless
// rack constraints require otherwise. It first separates replicas that share a rack, if there are
// enough racks. Call [PlanLeaders] when the moves are complete.
//
// It skips shards that are moving, have a lost or corrupt replica, or have no live quorum, and
// counts them at their target placement. It also skips nodes that are still marked as replaced; see
// [ReplaceBroker].
func PlanBalance(img *Image) []*MoveShard {
	l := newLoad(img)
	l.eligible = slices.DeleteFunc(l.eligible, func(n NodeID) bool { return img.Broker(n).Replaced })
	var shards []*Shard
	nodes := make(map[ShardID][]NodeID)
	for s := range img.Shards() {
		if s.Kind != ShardMetadata && !s.Moving() && !s.Lost() && !s.Damaged() && img.quorum(s) == quorumLive {
			shards = append(shards, s)
			nodes[s.ID] = slices.Clone(s.Preferred)
		}
	}
	// swap moves the shard's replica from one node to another and keeps its position in the leader
	// preference. Leaders are balanced at the end.
	swap := func(s *Shard, from, to NodeID) {
		l.remove(nodes[s.ID], nodes[s.ID])
		nodes[s.ID][slices.Index(nodes[s.ID], from)] = to
		l.add(nodes[s.ID], nodes[s.ID])
	}
	for _, s := range shards {
		for l.separate(nodes[s.ID], func(from, to NodeID) { swap(s, from, to) }) {
		}
	}
	for l.level(shards, nodes, swap) {
	}
	var moves []*MoveShard
	for _, s := range shards {
		if !slices.Equal(nodes[s.ID], s.Preferred) {
			moves = append(moves, s.to(nodes[s.ID]))
		}
	}
	l.balanceLeaders(moves)
	return moves
}

// separate moves one replica of a shard from a rack that has several to a rack that has none.
func (l *load) separate(nodes []NodeID, swap func(from, to NodeID)) bool {
	from := NodeID(0)
	for _, node := range nodes {
		if l.shared(node, nodes) > 0 && (from == 0 || l.replicas[node] > l.replicas[from]) {
			from = node
		}
	}
	if from == 0 {
		return false
	}
	rest := slices.DeleteFunc(slices.Clone(nodes), func(n NodeID) bool { return n == from })
	to, ok := l.pick(nodes)
	if !ok || l.shared(to, rest) > 0 {
		return false
	}
	swap(from, to)
	return true
}

// level moves one replica from a node to another that has at least two fewer.
func (l *load) level(shards []*Shard, nodes map[ShardID][]NodeID, swap func(s *Shard, from, to NodeID)) bool {
	byLoad := slices.Clone(l.eligible)
	slices.SortFunc(byLoad, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(l.replicas[a], l.replicas[b]), cmp.Compare(a, b))
	})
	for i := len(byLoad) - 1; i > 0; i-- {
		from := byLoad[i]
		for _, to := range byLoad[:i] {
			if l.replicas[to] > l.replicas[from]-2 {
				break
			}
			if s := l.movable(shards, nodes, from, to); s != nil {
				swap(s, from, to)
				return true
			}
		}
	}
	return false
}

// movable returns a shard that can move between the two nodes without spanning fewer racks. It
// prefers a shard that the plan already moves, then one that from does not lead, then the one with
// the fewest partitions.
func (l *load) movable(shards []*Shard, nodes map[ShardID][]NodeID, from, to NodeID) *Shard {
	var best *Shard
	rank := func(s *Shard) (moves, leads int) {
		if slices.Equal(nodes[s.ID], s.Preferred) {
			moves = 1
		}
		if nodes[s.ID][0] == from {
			leads = 1
		}
		return moves, leads
	}
	for _, s := range shards {
		on := nodes[s.ID]
		i := slices.Index(on, from)
		if i < 0 || slices.Contains(on, to) {
			continue
		}
		moved := slices.Clone(on)
		moved[i] = to
		if l.racks(moved) < l.racks(on) {
			continue
		}
		if best != nil {
			moves, leads := rank(s)
			bestMoves, bestLeads := rank(best)
			if cmp.Or(cmp.Compare(moves, bestMoves), cmp.Compare(leads, bestLeads), cmp.Compare(s.Partitions, best.Partitions)) >= 0 {
				continue
			}
		}
		best = s
	}
	return best
}

// PlanLeaders returns a minimal set of preferred leader changes that balances leadership across the
// nodes. It skips shards that are moving.
func PlanLeaders(img *Image) []*SetPreferredLeaders {
	l := newLoad(img)
	var shards []*Shard
	var leads [][]NodeID
	for s := range img.Shards() {
		if s.Kind != ShardMetadata && !s.Moving() && len(s.Preferred) > 0 {
			shards = append(shards, s)
			leads = append(leads, slices.Clone(s.Preferred))
		}
	}
	spread(leads, l.leaders)
	var changes []*SetPreferredLeaders
	for i, s := range shards {
		if !slices.Equal(leads[i], s.Preferred) {
			changes = append(changes, &SetPreferredLeaders{Shard: s.ID, Version: s.Version, Preferred: leads[i]})
		}
	}
	return changes
}
