package raftmeta

import (
	"cmp"
	"math"
	"slices"
)

// PlanBalance returns the moves that balance the active nodes, for example after a node has joined
// or left. It first separates replicas that share a rack, if there are enough racks, and no move
// makes a shard span fewer racks. Call [PlanLeaders] when the moves are complete.
//
// Without a [Usage] it balances replica counts, which afterwards differ by at most one unless racks
// require otherwise. With a Usage it balances bytes: it takes replicas off nodes that are over 85%
// full, fills no node beyond 75% for the sake of balance, and tolerates differences that are small
// or that no shard fits into. It keeps enough replicas on each node for an even leadership, as far as
// the sizes allow. It skips nodes that have not reported, and while the size of an available shard
// is unknown, it only separates racks.
//
// It skips shards that are moving, have a lost or corrupt replica, or have no live quorum, and
// counts them at their target placement. It also skips nodes that are still marked as replaced; see
// [ReplaceBroker].
func PlanBalance(img *Image) []*MoveShard { return balance(img, 0) }

// balance is PlanBalance for at most limit shards, if limit is positive. Plans for constant sizes
// come to an end, because each step lowers the first of these that it changes: the number of
// replicas that share a rack, the fill of nodes above fillShed, the sum of squares of the nodes'
// large weights, the overload of nodes, the lead shares above leadsMax, and the sum of squares of the
// nodes' weights.
func balance(img *Image, limit int) []*MoveShard {
	b := newBalancer(img, limit)
	for _, s := range b.shards {
		for b.left > 0 && b.separate(s) {
		}
	}
	for b.measured && b.left > 0 && b.level() {
	}
	var moves []*MoveShard
	for _, s := range b.shards {
		if !slices.Equal(s.nodes, s.Preferred) {
			moves = append(moves, s.to(s.nodes))
		}
	}
	b.balanceLeaders(moves)
	return moves
}

// These are fractions of the mean of the nodes.
const (
	// marginShare is by how much the difference between two nodes must exceed the replica that
	// moves. For the replica to move back, that difference must change by twice the margin.
	marginShare = 0.08
	// largeShare is the weight above which a shard is large.
	largeShare = 0.25
	// overloadShare is the weight above which a node is worth relieving by more than one move.
	overloadShare = 1.1
	// leadersShare is the number of leaders that a node should not exceed.
	leadersShare = 1.25
)

// wholeLead is the unit of lead shares, divisible by every replication factor up to 16. Each replica
// of a shard has an equal share of its leadership. If no node's shares add up to more than n whole
// leads, then [PlanLeaders] can give every node at most n leaders.
const wholeLead = 720720

// balancer holds a balancing plan in progress.
//
// Large shards are balanced among themselves, and the others fill the gaps. Otherwise two large
// shards would stay on one node forever, because no other node has a gap that either fits into.
type balancer struct {
	*load
	shards   []*movableShard
	on       map[NodeID][]*movableShard
	large    map[NodeID]int64 // the weight of each node's large shards
	leads    map[NodeID]int64 // the lead shares of each node
	measured bool             // no available shard has an unknown size
	left     int              // how many more shards may move

	margin, largeMin, overload, leadsMax int64
}

// movableShard is a shard with its planned nodes, in order of leader preference.
type movableShard struct {
	*Shard
	size
	nodes   []NodeID
	planned bool // this plan moves it
	recent  bool // an operator or an earlier plan has recently moved it
}

func newBalancer(img *Image, limit int) *balancer {
	b := &balancer{load: newLoad(img), on: make(map[NodeID][]*movableShard), large: make(map[NodeID]int64), leads: make(map[NodeID]int64),
		measured: true, left: limit}
	if limit <= 0 {
		b.left = math.MaxInt
	}
	b.eligible = slices.DeleteFunc(b.eligible, func(n NodeID) bool {
		_, reported := img.usage.node(n)
		return img.Broker(n).Replaced || img.hangs(n) || img.usage != nil && !reported
	})
	var total size
	for _, node := range b.eligible {
		total = total.plus(b.sizes[node], 1)
	}
	ofMean := func(total int64, share float64) int64 {
		return int64(share * float64(total) / float64(max(1, len(b.eligible))))
	}
	b.margin = max(sizeUnit/2, ofMean(total.peak, marginShare))
	b.largeMin, b.overload = ofMean(total.weight, largeShare), ofMean(total.weight, overloadShare)
	for s := range img.Shards() {
		if s.Kind == ShardMetadata {
			continue
		}
		u, known := img.usage.shard(s.ID)
		recent := u.Moved > 0 || known && u.NextReplica != s.NextReplica // the move may be newer than the measurement
		m := &movableShard{Shard: s, size: b.sizeOf(s), nodes: slices.Clone(s.Preferred), recent: recent}
		for _, node := range m.nodes {
			b.large[node] += b.largeWeight(m)
			b.leads[node] += m.leadShare()
		}
		if img.quorum(s) != quorumLive {
			continue
		}
		b.measured = b.measured && (known || img.usage == nil)
		if !s.Moving() && !s.Lost() && !s.Damaged() {
			b.shards = append(b.shards, m)
			for _, node := range m.nodes {
				b.on[node] = append(b.on[node], m)
			}
		}
	}
	b.leadsMax = math.MaxInt64 // without sizes, even replica counts come first
	if total.peak > 0 {
		var leads int64
		for _, node := range b.eligible {
			leads += b.leads[node]
		}
		b.leadsMax = max(ofMean(leads, 1)+wholeLead-1, ofMean(leads, leadersShare)) / wholeLead * wholeLead
	}
	return b
}

func (s *movableShard) leadShare() int64 { return wholeLead / int64(len(s.nodes)) }

// largeWeight returns the weight of a large shard, and 0 for any other.
func (b *balancer) largeWeight(s *movableShard) int64 {
	if s.weight > b.largeMin {
		return s.weight
	}
	return 0
}

// move plans to move a replica. It keeps its position in the leader preference, because leaders are
// balanced at the end.
func (b *balancer) move(s *movableShard, from, to NodeID) {
	b.remove(s.size, s.nodes, s.nodes)
	s.nodes[slices.Index(s.nodes, from)] = to
	b.add(s.size, s.nodes, s.nodes)
	b.large[from] -= b.largeWeight(s)
	b.large[to] += b.largeWeight(s)
	b.leads[from] -= s.leadShare()
	b.leads[to] += s.leadShare()
	b.on[from] = slices.DeleteFunc(b.on[from], func(other *movableShard) bool { return other == s })
	b.on[to] = append(b.on[to], s)
	if !s.planned {
		s.planned = true
		b.left--
	}
}

// allowed reports whether a replica can move without spanning fewer racks, or filling more than
// fillMax of the target.
func (b *balancer) allowed(s *movableShard, from, to NodeID, fillMax float64) bool {
	if slices.Contains(s.nodes, to) || b.fillWith(to, s.size) > fillMax {
		return false
	}
	return b.shared(to, s.nodes) == 0 || b.rack(from) == b.rack(to) || b.shared(from, s.nodes) > 0
}

// separate moves one replica of a shard from a rack that has several to a rack that has none.
func (b *balancer) separate(s *movableShard) bool {
	from := NodeID(0)
	for _, node := range s.nodes {
		if b.shared(node, s.nodes) > 0 && (from == 0 || b.sizes[node].weight > b.sizes[from].weight) {
			from = node
		}
	}
	if from == 0 {
		return false
	}
	to, ok := b.pick(s.size, s.nodes)
	if !ok || b.shared(to, s.nodes) > 0 || b.fillWith(to, s.size) > fillShed {
		return false
	}
	b.move(s, from, to)
	return true
}

// level plans the most urgent step, from the heaviest possible node to the lightest, and reports
// whether it found one.
func (b *balancer) level() bool {
	byWeight := slices.Clone(b.eligible)
	slices.SortFunc(byWeight, func(x, y NodeID) int {
		return cmp.Or(cmp.Compare(b.sizes[x].weight, b.sizes[y].weight), cmp.Compare(x, y))
	})
	full := func(n NodeID) bool { return b.filled(n) > fillShed }
	for _, step := range []struct {
		applies func(from NodeID) bool
		try     func(from, to NodeID) bool
	}{
		{full, b.shed},
		{full, b.squeeze},
		{func(n NodeID) bool { return b.sizes[n].weight-b.sizes[byWeight[0]].weight > b.margin }, b.shift},
		{func(n NodeID) bool { return b.sizes[n].weight > b.overload }, b.displace},
		{func(n NodeID) bool { return b.leads[n] > b.leadsMax }, b.unburden},
	} {
		for _, from := range slices.Backward(byWeight) {
			if step.applies(from) && slices.ContainsFunc(byWeight, func(to NodeID) bool { return to != from && step.try(from, to) }) {
				return true
			}
		}
	}
	return false
}

// shed moves a replica off a node that is nearly full.
func (b *balancer) shed(from, to NodeID) bool { return b.shedUpTo(from, to, fillAccept) }

// squeeze is shed for a cluster in which no node has enough space. The target only has to remain
// clearly less full than the source is.
func (b *balancer) squeeze(from, to NodeID) bool {
	return b.shedUpTo(from, to, min(1, b.filled(from))-(fillShed-fillAccept))
}

func (b *balancer) shedUpTo(from, to NodeID, fillMax float64) bool {
	excess := int64(float64(b.sizes[from].bytes) * (1 - fillAccept/b.filled(from)))
	return b.moveBest(from, to, fillMax, near(excess), func(s *movableShard) bool { return s.bytes > 0 })
}

// shift moves a replica that fits into the difference between two nodes. It prefers a size that
// closes their difference in lead shares at the same rate.
func (b *balancer) shift(from, to NodeID) bool {
	gap := b.sizes[from].weight - b.sizes[to].weight
	if gap <= b.margin {
		return false
	}
	distance := func(s *movableShard) int64 {
		return near(gap / max(2, (b.leads[from]-b.leads[to])/s.leadShare()))(s)
	}
	return b.moveBest(from, to, fillAccept, distance, func(s *movableShard) bool {
		return s.weight < gap-b.margin &&
			(s.weight <= b.largeMin || s.weight < b.large[from]-b.large[to]-b.margin) &&
			(b.leads[to]+s.leadShare() <= b.leadsMax || b.sizes[from].weight > b.overload)
	})
}

// displace relieves an overloaded node of a large replica that fits no gap. The target passes on
// much smaller replicas in later steps, or returns a smaller large one at once.
func (b *balancer) displace(from, to NodeID) bool {
	weight := b.sizes[from].weight
	gap := b.large[from] - b.large[to] - b.margin
	if weight-b.sizes[to].weight <= b.margin || gap <= 0 {
		return false
	}
	// room returns by how much the target can be lighter than the source, once it has passed on the
	// replicas that are much smaller than s.
	room := func(s *movableShard) int64 {
		room := weight - b.sizes[to].weight - b.margin
		for _, other := range b.on[to] {
			if other.weight <= min(b.largeMin, s.weight/2) {
				room += other.weight
			}
		}
		return min(room, gap)
	}
	if b.moveBest(from, to, fillAccept, near(0), func(s *movableShard) bool { return s.weight > b.largeMin && s.weight < room(s) }) {
		return true
	}
	for _, back := range b.on[to] {
		larger := func(s *movableShard) bool { return s.weight-back.weight > b.margin/2 && s.weight-back.weight < room(s) }
		if b.left >= 2 && back.weight > b.largeMin && b.allowed(back, to, from, fillAccept) && b.moveBest(from, to, fillAccept, near(back.weight+gap/2), larger) {
			b.move(back, to, from)
			return true
		}
	}
	return false
}

// unburden moves a small replica off a node that has so many that it might lead too many shards.
func (b *balancer) unburden(from, to NodeID) bool {
	return b.moveBest(from, to, fillAccept, near(0), func(s *movableShard) bool {
		return s.weight <= min(b.largeMin, b.overload-b.margin/2-b.sizes[to].weight) && b.leads[to]+s.leadShare() <= b.leadsMax
	})
}

// near returns a function that measures how far a shard's weight is from want.
func near(want int64) func(*movableShard) int64 {
	return func(s *movableShard) int64 { return max(s.weight-want, want-s.weight) }
}

// moveBest moves one of the useful replicas, if any is allowed to move. It prefers a shard that was
// not moved recently, so that a reassignment is compensated rather than reversed. Then it prefers the
// least distance, a shard that the plan already moves, one that from does not lead, and
// the one with the fewest partitions.
func (b *balancer) moveBest(from, to NodeID, fillMax float64, distance func(*movableShard) int64, useful func(*movableShard) bool) bool {
	var best *movableShard
	for _, s := range b.on[from] {
		if useful(s) && b.allowed(s, from, to, fillMax) && (best == nil || cmp.Or(
			falseFirst(s.recent, best.recent),
			cmp.Compare(distance(s), distance(best)),
			falseFirst(!s.planned, !best.planned),
			falseFirst(s.nodes[0] == from, best.nodes[0] == from),
			cmp.Compare(s.Partitions, best.Partitions),
			cmp.Compare(s.ID, best.ID),
		) < 0) {
			best = s
		}
	}
	if best != nil {
		b.move(best, from, to)
	}
	return best != nil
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
