package coordinator

import "time"

// reconcile moves a member one step toward its target assignment. owned is the set that the member
// reports owning, which acknowledges revocations, or nil if it reported none. sure is set if no
// earlier response can still add to owned, as for a joining member.
//
//	Stable ──new target──▶ must revoke partitions? ────yes──▶ Unrevoked (keeps its epoch)
//	                          │ no                               │ revocation acknowledged
//	                          ▼                                  ▼
//	            gets free partitions and the target's epoch ◀────┘
//	                 │ all free               │ some still owned by others
//	                 ▼                        ▼
//	               Stable                 Unreleased ──heartbeat──▶ retry
func (t *tx) reconcile(g *group, m *member, sure bool, owned partitionSet) {
	next := g.step(m, sure, owned)
	if c := m.current; next != c {
		t.emit(&currentRecord{g.id, m.id, next})
		m.revokeEnds = time.Time{} // each step has its own deadline
	}
	if m.current.state != MemberUnrevoked {
		m.revokeEnds = time.Time{}
	} else if m.revokeEnds.IsZero() {
		m.revokeEnds = t.now.Add(m.rebalanceTimeout())
	}
}

// step returns the member's next state, or m.current itself if nothing changes.
func (g *group) step(m *member, sure bool, owned partitionSet) *currentValue {
	c := m.current
	switch c.state {
	case MemberStable:
		if c.epoch == g.assignmentEpoch {
			return c
		}
	case MemberUnrevoked:
		if owned == nil {
			return c
		}
		if still, _ := owned.split(c.revoking); len(still) > 0 {
			return c
		}
	case MemberUnreleased:
		if c.epoch == g.assignmentEpoch && !g.anyFree(m) {
			return c
		}
	}

	// Any earlier revocation is complete. The member keeps the partitions that are still in its
	// target.
	//
	// A member must revoke even partitions that it reports not owning. It may have received them in
	// a response that it has not processed yet, and if the response to this heartbeat is lost, it
	// would start consuming them while another member does too. Only a joining member has no such
	// outstanding response.
	target := g.target[m.id]
	keep, give := c.assigned.split(target)
	if sure {
		give, _ = give.split(owned)
	}
	if len(give) > 0 {
		next := &currentValue{epoch: c.epoch, previous: c.previous, state: MemberUnrevoked, assigned: keep, revoking: give}
		return next.after(c)
	}
	next := &currentValue{epoch: g.assignmentEpoch, previous: c.epoch, state: MemberStable,
		assigned: partitionSet{}, revoking: partitionSet{}}
	if next.epoch == c.epoch {
		next.previous = c.previous
	}
	for id, list := range target {
		for _, p := range list {
			if owner, held := g.owners[topicPartition{id, p}]; held && owner != m.id {
				next.state = MemberUnreleased
				continue
			}
			next.assigned[id] = append(next.assigned[id], p)
		}
	}
	return next.after(c)
}

// anyFree reports whether a member that is waiting for partitions can make progress.
func (g *group) anyFree(m *member) bool {
	_, missing := g.target[m.id].split(m.current.assigned)
	waits := false
	for id, list := range missing {
		for _, p := range list {
			waits = true
			if owner, held := g.owners[topicPartition{id, p}]; !held || owner == m.id {
				return true
			}
		}
	}
	return !waits // the target shrank to the current assignment, so the member is stable
}

// hasUpdate reports whether the member's next heartbeat would return a new epoch or assignment.
func (g *group) hasUpdate(m *member) bool {
	switch c := m.current; c.state {
	case MemberStable:
		return c.epoch != g.assignmentEpoch && c.epoch != StaticLeaveEpoch
	case MemberUnreleased:
		return c.epoch != g.assignmentEpoch || g.anyFree(m)
	}
	return false // waiting for the member to acknowledge a revocation
}
