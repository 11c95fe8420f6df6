package assignor

import (
	"cmp"
	"slices"
	"strings"
)

// noMember is the member index of an unowned partition.
const noMember = int32(-1)

// Uniform is KIP-848's "uniform" assignor and the default. It balances across all topics while
// moving as few partitions as possible. Subscriptions may differ; if they are equal, each member
// gets the average, rounded down or up.
func Uniform(members []Member, partitions map[string]int32) Assignment {
	g := newGrid(members, partitions)
	g.balance()
	return g.result(members)
}

// grid is the working state of a balanced assignment: the owner of each partition. Topics and
// members are indexed in name order.
type grid struct {
	members  []*Member
	topics   []string
	subs     [][]int32 // by topic: its subscribers, ascending; never empty
	topicsOf [][]int32 // by member: its topics, ascending
	// owner holds each partition's current owner, by topic; had holds its initial owner.
	owner, had [][]int32
	// load is the number of partitions that each member has in owner.
	load []int
}

// newGrid builds a grid from the members' subscriptions and owned partitions.
func newGrid(members []Member, partitions map[string]int32) *grid {
	g := &grid{members: make([]*Member, len(members)), load: make([]int, len(members))}
	for i := range members {
		g.members[i] = &members[i]
	}
	slices.SortFunc(g.members, func(a, b *Member) int { return strings.Compare(a.ID, b.ID) })
	byTopic, topics := subscribers(g.members, partitions)
	g.topics = topics
	g.subs = make([][]int32, len(topics))
	g.owner = make([][]int32, len(topics))
	g.had = make([][]int32, len(topics))
	g.topicsOf = make([][]int32, len(members))
	index := make(map[string]int32, len(topics))
	for t, name := range topics {
		index[name] = int32(t)
		g.subs[t] = byTopic[name]
		for _, m := range g.subs[t] {
			g.topicsOf[m] = append(g.topicsOf[m], int32(t))
		}
		g.owner[t] = slices.Repeat([]int32{noMember}, int(partitions[name]))
	}
	for m, member := range g.members {
		for topic, list := range member.Owned {
			t, ok := index[topic]
			if !ok || !g.subscribes(int32(m), t) {
				continue
			}
			for _, p := range list {
				if p < 0 || int(p) >= len(g.owner[t]) {
					continue
				}
				if g.owner[t][p] == noMember { // members are sorted by id, so the lower id wins
					g.owner[t][p] = int32(m)
				}
			}
		}
	}
	for t := range g.owner {
		g.had[t] = slices.Clone(g.owner[t])
		for _, m := range g.owner[t] {
			if m != noMember {
				g.load[m]++
			}
		}
	}
	return g
}

func (g *grid) subscribes(m, t int32) bool {
	_, ok := slices.BinarySearch(g.subs[t], m)
	return ok
}

// balance assigns every partition and evens out the loads.
func (g *grid) balance() {
	if len(g.topics) == 0 {
		return
	}
	if g.homogeneous() {
		g.balanceEqual()
		return
	}
	g.fill()
	g.balanceUnequal()
}

// homogeneous reports whether all members subscribe to the same existing topics, ignoring members
// that subscribe to none.
func (g *grid) homogeneous() bool {
	for t := range g.subs {
		if !slices.Equal(g.subs[t], g.subs[0]) {
			return false
		}
	}
	return true
}

// balanceEqual balances homogeneous subscriptions. Each subscriber keeps its partitions up to its
// quota, and the rest go to subscribers below their quota. The quota is the average rounded down.
// The remainder raises the quota of that many members by one, preferring those that already own
// enough partitions.
func (g *grid) balanceEqual() {
	subs := g.subs[0]
	total := 0
	for t := range g.owner {
		total += len(g.owner[t])
	}
	least, more := total/len(subs), total%len(subs)
	quota := make([]int, len(g.members))
	for _, m := range subs {
		quota[m] = least
		if g.load[m] > least && more > 0 {
			quota[m]++
			more--
		}
	}
	for _, m := range subs {
		if more == 0 {
			break
		}
		if quota[m] == least {
			quota[m]++
			more--
		}
	}
	for t := len(g.owner) - 1; t >= 0; t-- {
		for p := len(g.owner[t]) - 1; p >= 0; p-- {
			if m := g.owner[t][p]; m != noMember && g.load[m] > quota[m] {
				g.owner[t][p] = noMember
				g.load[m]--
			}
		}
	}
	// Assign the rest round-robin rather than filling one member at a time, so that each topic
	// spreads across members.
	at := 0
	for t := range g.owner {
		for p, m := range g.owner[t] {
			if m != noMember {
				continue
			}
			for g.load[subs[at]] >= quota[subs[at]] {
				at = (at + 1) % len(subs)
			}
			g.owner[t][p] = subs[at]
			g.load[subs[at]]++
			at = (at + 1) % len(subs)
		}
	}
}

// fill assigns each unowned partition to its least loaded subscriber. Topics with the fewest
// subscribers go first, because they are the most constrained.
func (g *grid) fill() {
	order := make([]int, len(g.topics))
	for t := range order {
		order[t] = t
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(len(g.subs[a]), len(g.subs[b])) })
	for _, t := range order {
		for p, m := range g.owner[t] {
			if m != noMember {
				continue
			}
			least := g.subs[t][0]
			for _, s := range g.subs[t] {
				if g.load[s] < g.load[least] {
					least = s
				}
			}
			g.owner[t][p] = least
			g.load[least]++
		}
	}
}

// result turns the owners into an Assignment.
func (g *grid) result(members []Member) Assignment {
	out := newAssignment(members)
	for t, topic := range g.topics {
		for p, m := range g.owner[t] {
			if m == noMember {
				continue
			}
			parts := out[g.members[m].ID]
			parts[topic] = append(parts[topic], int32(p))
		}
	}
	return out
}
