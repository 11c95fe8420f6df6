package assignor

// Sticky balances across all topics while moving as few partitions as possible. Like Kafka's
// StickyAssignor, it is for the classic protocol's eager rebalance, in which every member has
// revoked all partitions and Owned is its previous assignment. Generation ensures that a member
// that missed a rebalance loses its claim.
//
// Uniform is the same algorithm for KIP-848 groups. It runs on the coordinator instead of a member,
// and takes Owned from the last target assignment instead of from the members.
func Sticky(members []Member, partitions map[string]int32) Assignment {
	return newGrid(members, partitions).assign(members)
}

// CooperativeSticky is Sticky for the classic protocol's cooperative rebalance (KIP-429), in which
// members keep consuming their partitions. A partition that must move is left unassigned: its owner
// revokes it and rejoins, and the next call assigns it. It is the only assignor that may leave a
// subscribed partition unassigned.
func CooperativeSticky(members []Member, partitions map[string]int32) Assignment {
	g := newGrid(members, partitions)
	g.balance()
	for t := range g.owner {
		for p, m := range g.owner[t] {
			if had := g.had[t][p]; had >= 0 && had != m {
				g.owner[t][p] = noMember
			}
		}
	}
	return g.result(members)
}

// Uniform is KIP-848's server-side "uniform" assignor and the default. It balances across all
// topics while moving as few partitions as possible. Subscriptions may differ; if they are equal,
// each member gets the average, rounded down or up.
func Uniform(members []Member, partitions map[string]int32) Assignment {
	return newGrid(members, partitions).assign(members)
}
