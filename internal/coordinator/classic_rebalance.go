package coordinator

import (
	"log/slog"
	"strings"

	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// prepareRebalance asks all members to rejoin, or starts the first generation of an empty group. It
// does nothing if the group is already in PreparingRebalance.
func (t *tx) prepareRebalance(g *group, why string) {
	c := g.classic
	if c.state == StatePreparingRebalance {
		return
	}
	t.opts.Logger.Debug("rebalance started", "group", g.id, "generation", c.generation, "members", len(c.members), "why", why)
	if c.state == StateCompletingRebalance {
		for _, m := range c.ordered() {
			if m.syncing != nil {
				reply(t, &m.syncing, SyncResponse{}, t.classicError(g, m.id, m.instanceID, c.generation, ErrRebalanceInProgress))
				t.renewSession(m)
			}
		}
	}
	c.initial = c.state == StateEmpty
	c.state = StatePreparingRebalance
	c.timer.fire = func(t *tx) { t.classicTimer(g) }
	limit := c.rebalanceTimeout()
	if !c.initial {
		t.alarms.set(&c.timer, t.now.Add(limit))
		t.tryCompleteJoin(g)
		return
	}
	delay := min(t.opts.Classic.InitialRebalanceDelay, limit)
	// The first member of a mirror takes every partition, so it gains nothing from waiting for its standbys.
	if delay <= 0 || strings.HasPrefix(g.id, mirrorstate.SourcePrefix) {
		t.completeJoin(g)
		return
	}
	c.grown, c.wait = false, limit-delay
	t.alarms.set(&c.timer, t.now.Add(delay))
}

// classicTimer runs when the group's timer fires.
func (t *tx) classicTimer(g *group) {
	c := g.classic
	switch {
	case c.state == StatePreparingRebalance && c.initial && c.grown && c.wait > 0:
		delay := min(t.opts.Classic.InitialRebalanceDelay, c.wait)
		c.grown, c.wait = false, c.wait-delay
		t.alarms.set(&c.timer, t.now.Add(delay))
	case c.state == StatePreparingRebalance:
		t.completeJoin(g)
	case c.state == StateCompletingRebalance || c.state == StateStable:
		t.expireUnsynced(g)
	}
}

// tryCompleteJoin completes the join phase if all members have joined and no issued member id is
// pending.
func (t *tx) tryCompleteJoin(g *group) {
	c := g.classic
	if c.state != StatePreparingRebalance || c.initial || len(c.pending) > 0 {
		return
	}
	for _, m := range c.members {
		if m.joining == nil {
			return
		}
	}
	t.completeJoin(g)
}

// completeJoin starts the next generation with the members that have joined. Static members that
// have not joined stay in the group until their sessions expire.
func (t *tx) completeJoin(g *group) {
	c := g.classic
	c.initial = false
	t.alarms.stop(&c.timer)
	for _, m := range c.ordered() {
		if m.joining == nil && m.instanceID == "" {
			t.opts.Logger.Warn("member removed", slog.String("group", g.id), slog.String("member", m.id),
				slog.Any("generation", c.generation), slog.String("why", "did not rejoin within the rebalance timeout"))
			t.dropMember(g, m)
		}
	}
	if len(c.members) > 0 && !c.elect() {
		// Only absent static members remain. Wait for their sessions to expire.
		t.alarms.set(&c.timer, t.now.Add(c.rebalanceTimeout()))
		return
	}
	c.generation = c.nextGeneration()
	if len(c.members) == 0 {
		c.state, c.protocol, c.leader = StateEmpty, "", ""
		t.emit(&classicRecord{g.id, c.asValue(t.nowMs())})
		return
	}
	c.state, c.protocol = StateCompletingRebalance, c.selected()
	for _, m := range c.ordered() {
		m.isNew, m.synced, m.former = false, false, 0
		reply(t, &m.joining, c.joinResponse(m), nil)
		t.renewSession(m)
	}
	t.alarms.set(&c.timer, t.now.Add(c.rebalanceTimeout()))
}

// elect keeps the leader if it has rejoined, and otherwise picks the oldest member that has. It
// reports false if no member has joined.
func (c *classicGroup) elect() bool {
	if m := c.members[c.leader]; m != nil && m.joining != nil {
		return true
	}
	for _, m := range c.ordered() {
		if m.joining != nil {
			c.leader = m.id
			return true
		}
	}
	return false
}

// expireUnsynced removes members that have not sent SyncGroup within the rebalance timeout, since
// they may not even know the generation.
func (t *tx) expireUnsynced(g *group) {
	removed := false
	for _, m := range g.classic.ordered() {
		if !m.synced {
			t.opts.Logger.Warn("member removed", slog.String("group", g.id), slog.String("member", m.id),
				slog.String("instance", m.instanceID), slog.Any("generation", g.classic.generation),
				slog.String("why", "did not sync within the rebalance timeout"))
			t.dropMember(g, m)
			removed = true
		}
	}
	if removed {
		t.prepareRebalance(g, "members did not sync")
	}
}

// expireSession removes a member whose session has expired.
func (t *tx) expireSession(g *group, m *classicMember) {
	if !m.isNew && (m.joining != nil || m.syncing != nil) {
		return // waiting for other members; its session restarts with the response
	}
	t.opts.Logger.Warn("member removed", slog.String("group", g.id), slog.String("member", m.id),
		slog.String("instance", m.instanceID), slog.Any("generation", g.classic.generation), slog.String("why", "session expired"))
	t.dropMember(g, m)
	t.membershipChanged(g, "a member's session expired")
}

// expirePending drops an issued member id that was never used to join.
func (t *tx) expirePending(g *group, id string) {
	t.dropPending(g.classic, id)
	t.tryCompleteJoin(g)
	t.dropClassic(g)
}

// membershipChanged starts or advances a rebalance after members have joined or been removed.
func (t *tx) membershipChanged(g *group, why string) {
	if g.classic.state == StatePreparingRebalance {
		t.tryCompleteJoin(g)
	} else {
		t.prepareRebalance(g, why)
	}
}

// dropMember removes a member and fails its pending requests. The caller must then call
// membershipChanged or prepareRebalance.
func (t *tx) dropMember(g *group, m *classicMember) {
	c := g.classic
	gone := t.classicError(g, m.id, m.instanceID, c.generation, ErrUnknownMember)
	reply(t, &m.joining, JoinResponse{}, gone)
	reply(t, &m.syncing, SyncResponse{}, gone)
	t.alarms.stop(&m.session)
	delete(c.members, m.id)
	c.bytes -= m.bytes()
	if c.static[m.instanceID] == m.id {
		delete(c.static, m.instanceID)
	}
	if c.leader == m.id {
		c.leader = ""
	}
}

// renewSession restarts the member's session timeout.
func (t *tx) renewSession(m *classicMember) {
	if !m.isNew {
		t.alarms.set(&m.session, t.now.Add(m.sessionTimeout))
	}
}

// classicError returns a *MemberError for a member of a classic group.
func (t *tx) classicError(g *group, member, instance string, generation int32, kind error) error {
	e := &MemberError{Group: g.id, Member: member, InstanceID: instance, Epoch: generation, Current: -1, Err: kind}
	if g.classic != nil && kind != ErrUnknownMember {
		e.Current = g.classic.generation
	}
	return e
}

// checkClassic returns the group and the member if the member is known, not fenced and in the
// current generation.
func (t *tx) checkClassic(id, member, instance string, generation int32) (*group, *classicMember, error) {
	g := t.groups[id]
	if g == nil {
		g = &group{id: id} // for the error
	}
	if g.classic == nil {
		return nil, nil, t.classicError(g, member, instance, generation, ErrUnknownMember)
	}
	c := g.classic
	if instance != "" {
		if holder := c.static[instance]; holder != "" && holder != member {
			return nil, nil, t.classicError(g, member, instance, generation, ErrFencedInstance)
		} else if holder == "" {
			return nil, nil, t.classicError(g, member, instance, generation, ErrUnknownMember)
		}
	}
	m := c.members[member]
	switch {
	case m == nil:
		return nil, nil, t.classicError(g, member, instance, generation, ErrUnknownMember)
	case m.former != 0 && generation == m.former && c.state == StatePreparingRebalance:
	case generation != c.generation || m.isNew: // a new member belongs to the next generation
		return nil, nil, t.classicError(g, member, instance, generation, ErrIllegalGeneration)
	}
	return g, m, nil
}

// mayCommitClassic fences commits to a classic group with members. Only a member of the current
// generation may commit, and only once the generation has an assignment.
func (t *tx) mayCommitClassic(g *group, req *CommitRequest) error {
	_, m, err := t.checkClassic(req.Group, req.Member, req.InstanceID, req.Epoch)
	if err != nil {
		return err
	}
	if req.Producer != nil {
		return nil // as in Kafka, regardless of the group's state
	}
	if g.classic.state == StateCompletingRebalance {
		return t.classicError(g, req.Member, req.InstanceID, req.Epoch, ErrRebalanceInProgress)
	}
	t.renewSession(m)
	return nil
}
