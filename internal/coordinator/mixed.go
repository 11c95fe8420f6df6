package coordinator

import (
	"fmt"
	"slices"
	"time"
)

// This file handles classic members of a KIP-848 group. The coordinator computes the assignment,
// and a member performs each reconciliation step by joining and syncing. JoinGroup responds
// immediately, with the member epoch as the generation and no leader. ClassicHeartbeat signals when
// the next step is due.

// joinMixed handles JoinGroup in a KIP-848 group.
func (t *tx) joinMixed(g *group, req *JoinRequest) (*pendingResponse[JoinResponse], error) {
	sub, ok := readSubscription(req.Protocols[0].Metadata)
	if !ok {
		return nil, &GroupError{Group: g.id, State: g.state(), Err: ErrInconsistentProtocol,
			Detail: "the group has KIP-848 members, and this member's subscription cannot be decoded"}
	}
	m, replaces, err := t.admitMixed(g, req)
	if err != nil {
		return nil, err
	}
	if m == nil && req.Member != "" && len(sub.owned) > 0 {
		// A former member that does not know that its partitions were reassigned.
		return nil, t.mixedError(g, req.Member, req.InstanceID, -1, ErrUnknownMember)
	}
	id := req.Member
	if id == "" {
		id = t.newClassicID(req)
		if req.InstanceID == "" && req.RequireMemberID {
			return nil, t.mixedError(g, id, "", -1, ErrMemberIDRequired)
		}
	}
	if replaces != nil && !replaces.usesClassic() && t.downgrade(g, replaces.id) {
		return t.addMember(g, req), nil
	}

	before := &memberValue{rebalanceTimeoutMs: -1}
	switch {
	case m != nil:
		before = m.meta
	case replaces != nil:
		before = replaces.meta
	}
	after := &memberValue{instanceID: req.InstanceID, rack: sub.rack, clientID: req.ClientID, clientHost: req.ClientHost, topics: sub.topics,
		rebalanceTimeoutMs: millis32(req.RebalanceTimeout),
		classic:            &classicSupport{sessionTimeoutMs: millis32(req.SessionTimeout), protocols: req.Protocols}}
	if t.putMember(g, m, replaces, id, before, after) {
		t.rebalance(g)
	} else if g.epoch() > g.assignmentEpoch {
		t.retarget(g)
	}
	m = g.members[id]
	owned := t.owned(sub.owned)
	if owned == nil {
		owned = partitionSet{}
	}
	t.reconcile(g, m, true, owned)
	m.sessionTimeout = req.SessionTimeout
	t.renewSessionMixed(m)
	m.revokeEnds = t.now.Add(m.rebalanceTimeout()) // deadline to sync
	t.timers.set(m)
	return replyNow(t, JoinResponse{Member: id, Generation: m.current.epoch, ProtocolType: protocolTypeConsumer, Protocol: req.Protocols[0].Name}), nil
}

// admitMixed checks whether a classic member may join, without changing state. It returns the
// member, if it exists, or the member that a restarted static member replaces.
func (t *tx) admitMixed(g *group, req *JoinRequest) (m, replaces *member, err error) {
	reject := func(kind error) (*member, *member, error) {
		return nil, nil, t.mixedError(g, req.Member, req.InstanceID, -1, kind)
	}
	m = g.members[req.Member]
	if req.InstanceID != "" {
		holder := g.members[g.static[req.InstanceID]]
		switch {
		case req.Member == "":
			replaces = holder
		case holder == nil:
			return reject(ErrUnknownMember)
		case holder.id != req.Member:
			return reject(ErrFencedInstance)
		}
	}
	if m != nil && (!m.usesClassic() || m.meta.instanceID != req.InstanceID) {
		return reject(ErrUnknownMember)
	}
	if !t.supportedMixed(g, req, m, replaces) {
		return nil, nil, &GroupError{Group: g.id, State: g.state(), Err: ErrInconsistentProtocol,
			Detail: "the member must be a consumer with a protocol that all other classic members support"}
	}
	if m == nil && replaces == nil && len(g.members) >= t.opts.GroupMaxSize {
		return nil, nil, &GroupError{Group: g.id, State: g.state(), Err: ErrGroupMaxSize,
			Detail: fmt.Sprintf("the group has %d members (group.consumer.max.size)", len(g.members))}
	}
	total := protocolBytes(req.Protocols)
	for _, o := range g.members {
		if o != m && o != replaces && o.usesClassic() {
			total += protocolBytes(o.meta.classic.protocols)
		}
	}
	if limit := 4 * t.opts.Classic.GroupMaxBytes; total > limit {
		return nil, nil, &GroupError{Group: g.id, State: g.state(), Err: ErrGroupMaxSize,
			Detail: fmt.Sprintf("classic member metadata would total %d bytes, limit is %d", total, limit)}
	}
	return m, replaces, nil
}

// supportedMixed reports whether a member with the request's protocols can join in place of m or
// replaces. All classic members must share a protocol, so that the group can be downgraded.
func (t *tx) supportedMixed(g *group, req *JoinRequest, m, replaces *member) bool {
	if req.ProtocolType != protocolTypeConsumer {
		return false
	}
	names := make([]string, len(req.Protocols))
	for i, p := range req.Protocols {
		names[i] = p.Name
	}
	for _, o := range g.members {
		if o == m || o == replaces || !o.usesClassic() {
			continue
		}
		names = slices.DeleteFunc(names, func(name string) bool {
			return !slices.ContainsFunc(o.meta.classic.protocols, func(p JoinProtocol) bool { return p.Name == name })
		})
	}
	return len(names) > 0
}

// syncMixed handles SyncGroup in a KIP-848 group.
func (t *tx) syncMixed(g *group, req *SyncRequest) (*pendingResponse[SyncResponse], error) {
	m, err := t.checkMixed(g, req.Member, req.InstanceID, req.Generation)
	if err != nil {
		return nil, err
	}
	protocol := m.meta.classic.protocols[0]
	if req.ProtocolType != "" && req.ProtocolType != protocolTypeConsumer || req.Protocol != "" && req.Protocol != protocol.Name {
		return nil, &GroupError{Group: g.id, State: g.state(), Err: ErrInconsistentProtocol,
			Detail: fmt.Sprintf("the member joined with protocol %q of type %q", clip([]byte(protocol.Name), 64), protocolTypeConsumer)}
	}
	if m.current.epoch < g.epoch() && m.current.state != MemberUnrevoked {
		return nil, t.requireRejoin(g, m)
	}
	m.revokeEnds = time.Time{}
	if m.current.state == MemberUnrevoked {
		m.revokeEnds = t.now.Add(m.rebalanceTimeout())
	}
	t.renewSessionMixed(m)
	sub, _ := readSubscription(protocol.Metadata)
	return replyNow(t, SyncResponse{ProtocolType: protocolTypeConsumer, Protocol: protocol.Name,
		Assignment: writeAssignment(sub.version, t.existingPartitions(g, m.current.assigned))}), nil
}

// heartbeatMixed handles ClassicHeartbeat in a KIP-848 group.
func (t *tx) heartbeatMixed(g *group, req *ClassicHeartbeatRequest) error {
	m, err := t.checkMixed(g, req.Member, req.InstanceID, req.Generation)
	if err != nil {
		return err
	}
	t.renewSessionMixed(m)
	if m.current.epoch < g.epoch() || m.current.state == MemberUnrevoked || g.hasUpdate(m) {
		return t.requireRejoin(g, m)
	}
	return nil
}

// leaveMixed handles LeaveGroup in a KIP-848 group. It removes members of either protocol, so that
// an administrator need not know which one they use.
func (t *tx) leaveMixed(g *group, req *LeaveRequest, results []LeaveResult) {
	gone := false
	for i, l := range req.Members {
		results[i] = LeaveResult{Member: l.Member, InstanceID: l.InstanceID}
		id := l.Member
		if l.InstanceID != "" && id == "" {
			id = g.static[l.InstanceID]
		}
		m, err := t.memberOf(g, id, l.InstanceID, -1)
		if err != nil {
			results[i].Err = err
			continue
		}
		t.remove(g, m)
		gone = true
	}
	if gone {
		t.membersRemoved(g)
	}
}

// requireRejoin tells a member to rejoin within its rebalance timeout.
func (t *tx) requireRejoin(g *group, m *member) error {
	if m.revokeEnds.IsZero() {
		m.revokeEnds = t.now.Add(m.rebalanceTimeout())
		t.timers.set(m)
	}
	return t.mixedError(g, m.id, m.meta.instanceID, m.current.epoch, ErrRebalanceInProgress)
}

// renewSessionMixed restarts the member's session timeout.
func (t *tx) renewSessionMixed(m *member) {
	m.sessionEnds = t.now.Add(m.sessionTimeout)
	t.timers.set(m)
}

// checkMixed returns the classic member with the given id and generation.
func (t *tx) checkMixed(g *group, id, instance string, generation int32) (*member, error) {
	m, err := t.memberMixed(g, id, instance, generation)
	if err == nil && generation != m.current.epoch {
		return nil, t.mixedError(g, id, instance, generation, ErrIllegalGeneration)
	}
	return m, err
}

// memberMixed is like checkMixed but accepts any generation.
func (t *tx) memberMixed(g *group, id, instance string, generation int32) (*member, error) {
	m, err := t.memberOf(g, id, instance, generation)
	if err == nil && !m.usesClassic() {
		return nil, t.mixedError(g, id, instance, generation, ErrUnknownMember)
	}
	return m, err
}

// memberOf returns the member with the given id, which must hold instance if that is set.
// generation is only used in errors.
func (t *tx) memberOf(g *group, id, instance string, generation int32) (*member, error) {
	m := g.members[id]
	if instance != "" {
		switch holder := g.static[instance]; {
		case holder == "":
			return nil, t.mixedError(g, id, instance, generation, ErrUnknownMember)
		case holder != id:
			return nil, t.mixedError(g, id, instance, generation, ErrFencedInstance)
		}
	}
	if m == nil {
		return nil, t.mixedError(g, id, instance, generation, ErrUnknownMember)
	}
	return m, nil
}

// mixedError returns a *MemberError for a classic member of a KIP-848 group.
func (t *tx) mixedError(g *group, id, instance string, generation int32, kind error) error {
	e := &MemberError{Group: g.id, Member: id, InstanceID: instance, Epoch: generation, Current: -1, Err: kind}
	if m := g.members[id]; m != nil {
		e.Current = m.current.epoch
	}
	return e
}
