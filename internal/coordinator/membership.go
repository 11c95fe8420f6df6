package coordinator

import (
	"slices"
	"time"
)

// putMember stores after as the metadata of member id. m is the existing member, or nil for a new
// one; before is the metadata of m or of the member it replaces. putMember reports whether the
// group must rebalance.
func (t *tx) putMember(g *group, m, replaces *member, id string, before, after *memberValue) bool {
	preferred, votes := "", before.assignor != after.assignor
	if votes {
		preferred = t.preferred(g)
	}
	switch {
	case replaces != nil:
		target, assigned := g.target[replaces.id], replaces.current.assigned
		t.remove(g, replaces)
		t.emit(&memberRecord{g.id, id, after})
		if target != nil {
			t.emit(&targetMemberRecord{g.id, id, target})
		}
		t.emit(&currentRecord{g.id, id, &currentValue{state: MemberStable, assigned: assigned, revoking: partitionSet{}}})
	case m == nil:
		t.emit(&memberRecord{g.id, id, after})
	case !sameMember(before, after):
		t.emit(&memberRecord{g.id, id, after})
	}
	if m == nil {
		g.members[id].sessionTimeout = g.members[id].ownSessionTimeout(t.opts.settings(g.id).SessionTimeout)
	}
	return m == nil && replaces == nil || !slices.Equal(before.topics, after.topics) || before.regex != after.regex || votes && t.preferred(g) != preferred
}

// leaveStatic handles a static member's temporary leave. The member keeps its assignment.
// Partitions that it had to revoke are released, since it has stopped consuming.
func (t *tx) leaveStatic(m *member) {
	if m.current.epoch != StaticLeaveEpoch {
		away := &currentValue{epoch: StaticLeaveEpoch, previous: m.current.epoch,
			state: MemberStable, assigned: m.current.assigned, revoking: partitionSet{}}
		t.emit(&currentRecord{m.group, m.id, away.after(m.current)})
	}
	m.sessionEnds = t.now.Add(m.sessionTimeout)
	m.revokeEnds = time.Time{}
	t.timers.set(m)
}

// remove removes a member from its group. The caller must rebalance.
func (t *tx) remove(g *group, m *member) {
	t.emit(&currentRecord{g.id, m.id, nil})
	if g.target[m.id] != nil {
		t.emit(&targetMemberRecord{g.id, m.id, nil})
	}
	t.emit(&memberRecord{g.id, m.id, nil})
}

// expireMembers removes members whose session or rebalance timeout has expired, one group at a
// time. Groups that do not fit in this cycle wait for the next.
func (t *tx) expireMembers(log func(g *group, m *member)) {
	for t.bytes <= t.opts.MaxBatchBytes && len(t.timers) > 0 && !t.timers[0].due().After(t.now) {
		g := t.groups[t.timers[0].group]
		removed := false
		for _, id := range g.sortedMembers() {
			if m := g.members[id]; !m.due().After(t.now) && !t.extendIfAlive(m) {
				log(g, m)
				t.remove(g, m)
				removed = true
			}
		}
		if removed {
			t.membersRemoved(g)
		}
	}
}

// extendIfAlive extends the deadlines of a live in-process member and reports whether it did.
// Whatever delayed the member also delayed the coordinator, such as a paused process or a test
// clock that jumped a day. A member that had its full time to revoke gets no extension.
func (t *tx) extendIfAlive(m *member) bool {
	if m.current.epoch == StaticLeaveEpoch || !t.opts.Alive(m.group, m.id) {
		return false
	}
	if !m.revokeEnds.IsZero() && !m.revokeEnds.After(t.now) {
		if t.now.Sub(m.revokeEnds) <= t.opts.HeartbeatInterval {
			return false
		}
		m.revokeEnds = t.now.Add(m.rebalanceTimeout())
	}
	m.sessionEnds = t.now.Add(m.sessionTimeout)
	t.timers.set(m)
	return true
}
