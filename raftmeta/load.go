package raftmeta

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// load is the projected load of each node after all moves in progress, and those of the current
// plan, have completed.
type load struct {
	scale
	img      *Image
	eligible []NodeID // nodes that can be assigned replicas, sorted
	sizes    map[NodeID]size
	leaders  map[NodeID]int // number of shards with this preferred leader
}

// newLoad computes the load from the data shards. The metadata shard is negligible.
func newLoad(img *Image) *load {
	l := &load{scale: newScale(img), img: img, sizes: make(map[NodeID]size), leaders: make(map[NodeID]int)}
	for b := range img.Brokers() {
		if b.Eligible() {
			l.eligible = append(l.eligible, b.ID)
		}
	}
	for s := range img.Shards() {
		if s.Kind != ShardMetadata {
			l.add(l.sizeOf(s), s.Voters(), s.Preferred)
		}
	}
	return l
}

func (l *load) add(replica size, nodes, preferred []NodeID) {
	for _, node := range nodes {
		l.sizes[node] = l.sizes[node].plus(replica, 1)
	}
	if len(preferred) > 0 {
		l.leaders[preferred[0]]++
	}
}

func (l *load) remove(replica size, nodes, preferred []NodeID) {
	for _, node := range nodes {
		l.sizes[node] = l.sizes[node].plus(replica, -1)
	}
	if len(preferred) > 0 {
		l.leaders[preferred[0]]--
	}
}

// filled returns the fraction of a node's capacity that is in use.
func (l *load) filled(node NodeID) float64 { return l.fill(node, l.sizes[node].bytes) }

// fillWith returns the fraction of a node's capacity that would be in use with one more replica,
// and with all replicas at their peak. It is at least 1 if the replica exceeds the free space.
func (l *load) fillWith(node NodeID, replica size) float64 {
	fill := l.fill(node, l.sizes[node].peak+replica.weight)
	if u, ok := l.usage.node(node); ok && u.Free >= 0 && u.Free < replica.weight {
		return max(fill, 1)
	}
	return fill
}

// rack returns a node's rack, or "" if it has none.
func (l *load) rack(node NodeID) string {
	if b := l.img.Broker(node); b != nil {
		return b.Rack
	}
	return ""
}

// shared returns how many other members of nodes are in the same rack as node.
func (l *load) shared(node NodeID, nodes []NodeID) int {
	n, rack := 0, l.rack(node)
	for _, other := range nodes {
		if rack != "" && other != node && l.rack(other) == rack {
			n++
		}
	}
	return n
}

// pick chooses the node for the next replica of a shard that is already on nodes. It prefers a node that does not hang, then the
// rack with the fewest of the shard's replicas, then a node with enough free space, then the least
// loaded node. It returns false if every eligible node already has a replica.
func (l *load) pick(replica size, nodes []NodeID) (NodeID, bool) {
	var best NodeID
	for _, node := range l.eligible {
		if !slices.Contains(nodes, node) && (best == 0 || cmp.Or(
			falseFirst(l.img.hangs(node), l.img.hangs(best)),
			cmp.Compare(l.shared(node, nodes), l.shared(best, nodes)),
			cmp.Compare(max(fillAccept, l.fillWith(node, replica)), max(fillAccept, l.fillWith(best, replica))),
			cmp.Compare(l.sizes[node].weight, l.sizes[best].weight),
			cmp.Compare(l.leaders[node], l.leaders[best]),
		) < 0) {
			best = node
		}
	}
	return best, best != 0
}

// place chooses the nodes of a new shard, in order of leader preference, and adds them to the load.
// rotation varies by shard, so that the shards led by one node do not all fail over to the same node.
func (l *load) place(replica size, factor, rotation int) ([]NodeID, bool) {
	var nodes []NodeID
	for range factor {
		node, ok := l.pick(replica, nodes)
		if !ok {
			return nil, false
		}
		nodes = append(nodes, node)
	}
	nodes = l.order(nodes, rotation)
	l.add(replica, nodes, nodes)
	return nodes, true
}

// order puts the node that leads the fewest shards first, followed by the rest, shifted by rotation.
func (l *load) order(nodes []NodeID, rotation int) []NodeID {
	nodes = slices.Sorted(slices.Values(nodes))
	first := slices.MinFunc(nodes, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(l.leaders[a], l.leaders[b]), cmp.Compare(a, b))
	})
	rest := slices.DeleteFunc(nodes, func(n NodeID) bool { return n == first })
	ordered := []NodeID{first}
	for i := range rest {
		ordered = append(ordered, rest[(i+rotation)%len(rest)])
	}
	return ordered
}

// tooFew returns the error for a replication factor that exceeds the number of eligible nodes.
func (l *load) tooFew(what string, factor int) *Error {
	counts := make([]int, BrokerRemoved)
	brokers := 0
	var down, draining []NodeID
	for b := range l.img.Brokers() {
		counts[b.State()]++
		brokers++
		switch b.State() {
		case BrokerFenced:
			down = append(down, b.ID)
		case BrokerDraining:
			draining = append(draining, b.ID)
		}
	}
	remedies := ""
	if len(down) > 0 {
		remedies += fmt.Sprintf("start the nodes that are down (%s), ", join10(down))
	}
	if len(draining) > 0 {
		remedies += fmt.Sprintf("cancel the drain of a node (%s), ", join10(draining))
	}
	remedies += "add a node"
	if factor > 1 {
		remedies += ", or use a lower replication factor"
	}
	var parts []string
	for state, n := range counts {
		if n > 0 || BrokerState(state) == BrokerActive {
			parts = append(parts, fmt.Sprintf("%d %v", n, BrokerState(state)))
		}
	}
	return reject(NotEnoughBrokers, "%s: not enough active brokers for replication factor %d (the cluster has %s: %s); %s",
		what, factor, plural(brokers, "broker"), strings.Join(parts, ", "), remedies)
}

// spread balances leadership by changing the first node of as few shards as possible. Each element
// of shards lists a shard's candidates, with the current leader first. counts holds the number of
// shards that each node leads, including shards that are not passed in. Afterwards, no node leads
// over one shard more than any node that could take a shard from it, directly or through a chain of
// transfers.
func spread(shards [][]NodeID, counts map[NodeID]int) {
	for evenOut(shards, counts) {
	}
}

// evenOut shifts one leadership from a node to a node that leads at least two fewer shards, if
// necessary through intermediate nodes whose counts do not change.
func evenOut(shards [][]NodeID, counts map[NodeID]int) bool {
	led := make(map[NodeID][]int)
	var nodes []NodeID
	for i, candidates := range shards {
		if _, ok := led[candidates[0]]; !ok {
			nodes = append(nodes, candidates[0])
		}
		led[candidates[0]] = append(led[candidates[0]], i)
	}
	slices.SortFunc(nodes, func(a, b NodeID) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	type step struct {
		from  NodeID
		shard int
	}
	for _, top := range nodes {
		via := map[NodeID]step{top: {}}
		for queue := []NodeID{top}; len(queue) > 0; queue = queue[1:] {
			from := queue[0]
			for _, i := range led[from] {
				for _, to := range shards[i][1:] {
					if _, seen := via[to]; seen {
						continue
					}
					via[to] = step{from, i}
					queue = append(queue, to)
					if counts[to] > counts[top]-2 {
						continue
					}
					counts[top]--
					counts[to]++
					for node := to; node != top; node = via[node].from {
						lead(shards[via[node].shard], node)
					}
					return true
				}
			}
		}
	}
	return false
}

// lead moves node to the front and preserves the order of the rest.
func lead(nodes []NodeID, node NodeID) {
	i := slices.Index(nodes, node)
	copy(nodes[1:i+1], nodes[:i])
	nodes[0] = node
}

// balanceLeaders chooses the leaders of the moved shards so that overall leadership is as even as
// possible. It does not change the leaders of other shards.
func (l *load) balanceLeaders(moves []*MoveShard) {
	leads := make([][]NodeID, len(moves))
	for i, m := range moves {
		leads[i] = m.Voters
	}
	spread(leads, l.leaders)
}

// falseFirst compares two conditions, of which false is the lesser.
func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
