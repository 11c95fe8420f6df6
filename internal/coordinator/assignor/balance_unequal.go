package assignor

import "slices"

// balanceUnequal evens out the loads when subscriptions differ. Member x reaches member y if x owns
// a partition of a topic that y subscribes to. Starting from the most loaded member, it finds the
// least loaded member that is transitively reachable. If their loads differ by at least two, each
// member along the path transfers partitions to the next.
//
// A member that reaches no member with at least two fewer partitions is done, and so is every
// member it reaches. Any later path starts at a member with no more load and ends at a member with
// at least two fewer, so it lies outside that reachable set and does not change it. Every search
// therefore either improves the balance or marks its members done.
func (g *grid) balanceUnequal() {
	held := make([][]int, len(g.members)) // by member: count per topic, parallel to topicsOf
	for m := range held {
		held[m] = make([]int, len(g.topicsOf[m]))
	}
	at := func(m, t int32) *int {
		i, _ := slices.BinarySearch(g.topicsOf[m], t)
		return &held[m][i]
	}
	for t := range g.owner {
		for _, m := range g.owner[t] {
			*at(m, int32(t))++
		}
	}
	s := search{
		grid: g, held: held,
		from: make([]int32, len(g.members)), via: make([]int32, len(g.members)),
		seenTopic: make([]bool, len(g.topics)), done: make([]bool, len(g.members)),
	}
	for {
		source := noMember
		for m := range g.members {
			if !s.done[m] && (source == noMember || g.load[m] > g.load[source]) {
				source = int32(m)
			}
		}
		if source == noMember {
			return
		}
		target := s.run(source)
		if g.load[source]-g.load[target] < 2 {
			for _, m := range s.queue {
				s.done[m] = true
			}
			continue
		}
		// Move enough partitions to level both ends, limited by what each link owns.
		units := (g.load[source] - g.load[target]) / 2
		for m := target; m != source; m = s.from[m] {
			units = min(units, *at(s.from[m], s.via[m]))
		}
		for m := target; m != source; m = s.from[m] {
			giver, t := s.from[m], s.via[m]
			g.transfer(giver, m, t, units)
			*at(giver, t) -= units
			*at(m, t) += units
		}
		g.load[source] -= units
		g.load[target] += units
	}
}

// search is a breadth-first search over possible transfers. Its slices are reused.
type search struct {
	*grid
	held      [][]int
	from, via []int32 // by member: the predecessor that would transfer a partition to it, and the topic
	seenTopic []bool
	done      []bool
	queue     []int32 // the members reached, the source first
}

// run returns the least loaded member that source reaches, preferring the nearest, and records the
// path in from and via.
func (s *search) run(source int32) int32 {
	clear(s.seenTopic)
	for m := range s.from {
		s.from[m] = noMember
	}
	s.queue = append(s.queue[:0], source)
	s.from[source] = source
	best := source
	for i := 0; i < len(s.queue); i++ {
		m := s.queue[i]
		for j, t := range s.topicsOf[m] {
			if s.seenTopic[t] || s.held[m][j] == 0 {
				continue
			}
			s.seenTopic[t] = true // all of its subscribers are reached below
			for _, next := range s.subs[t] {
				if s.from[next] != noMember || s.done[next] {
					continue
				}
				s.from[next], s.via[next] = m, t
				s.queue = append(s.queue, next)
				if s.load[next] < s.load[best] {
					best = next
				}
			}
		}
	}
	return best
}

// transfer moves units partitions of topic t from giver to taker. It prefers partitions that taker
// owned initially, then those that giver did not, then the highest numbered.
func (g *grid) transfer(giver, taker, t int32, units int) {
	owner, had := g.owner[t], g.had[t]
	wanted := [...]func(p int) bool{
		func(p int) bool { return had[p] == taker },
		func(p int) bool { return had[p] != giver },
		func(int) bool { return true },
	}
	for _, want := range wanted {
		for p := len(owner) - 1; p >= 0 && units > 0; p-- {
			if owner[p] == giver && want(p) {
				owner[p] = taker
				units--
			}
		}
	}
}
