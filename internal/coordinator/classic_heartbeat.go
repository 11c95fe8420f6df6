package coordinator

import "context"

// ClassicHeartbeatRequest is the classic protocol's Heartbeat.
type ClassicHeartbeatRequest struct {
	Group, Member string
	// InstanceID is a static member's group.instance.id. If empty, it is not checked.
	InstanceID string
	Generation int32
}

// ClassicHeartbeat renews a classic member's session. It fails with a *MemberError wrapping
// ErrRebalanceInProgress (the session is renewed, but the member must rejoin), ErrUnknownMember,
// ErrFencedInstance or ErrIllegalGeneration, or a *GroupError wrapping ErrInvalidGroupID.
func (c *Coordinator) ClassicHeartbeat(ctx context.Context, req ClassicHeartbeatRequest) error {
	if err := checkClassicGroupID(req.Group); err != nil {
		return err
	}
	_, err := submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) (struct{}, error) {
		if g := t.groups[req.Group]; g != nil && len(g.members) > 0 {
			return struct{}{}, t.heartbeatMixed(g, &req)
		}
		g, m, err := t.checkClassic(req.Group, req.Member, req.InstanceID, req.Generation)
		if err != nil {
			return struct{}{}, err
		}
		t.renewSession(m)
		if g.classic.state == StatePreparingRebalance {
			err = t.classicError(g, m.id, m.instanceID, req.Generation, ErrRebalanceInProgress)
		}
		return struct{}{}, err
	})
	return err
}

// LeavingMember identifies a member that leaves or is removed by an administrator.
type LeavingMember struct {
	// Member may be empty if InstanceID is set, which selects the holder of that instance id.
	Member     string
	InstanceID string
}

// LeaveRequest is the classic protocol's LeaveGroup. Up to v2 a request has a single member.
type LeaveRequest struct {
	Group   string
	Members []LeavingMember
}

// LeaveResult is the result for one LeavingMember.
type LeaveResult struct {
	Member, InstanceID string
	// Err is nil or a *MemberError wrapping ErrUnknownMember or ErrFencedInstance. It does not
	// affect the other members.
	Err error
}

// LeaveGroup removes members from a group of either protocol and starts a rebalance. Results are in
// request order; if the group does not exist, every member is reported as unknown. LeaveGroup fails
// with a *GroupError wrapping ErrInvalidGroupID.
func (c *Coordinator) LeaveGroup(ctx context.Context, req LeaveRequest) ([]LeaveResult, error) {
	if err := checkClassicGroupID(req.Group); err != nil {
		return nil, err
	}
	return submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]LeaveResult, error) { return t.leave(&req), nil })
}

func (t *tx) leave(req *LeaveRequest) []LeaveResult {
	results := make([]LeaveResult, len(req.Members))
	g := t.groups[req.Group]
	if g != nil && len(g.members) > 0 {
		t.leaveMixed(g, req, results)
		return results
	}
	if g == nil {
		g = &group{id: req.Group} // for the errors
	}
	c := g.classic
	removed, pending := false, false
	for i, l := range req.Members {
		results[i] = LeaveResult{Member: l.Member, InstanceID: l.InstanceID}
		reject := func(kind error) {
			results[i].Err = t.classicError(g, l.Member, l.InstanceID, -1, kind)
		}
		if c == nil {
			reject(ErrUnknownMember)
			continue
		}
		id := l.Member
		if l.InstanceID != "" {
			holder := c.static[l.InstanceID]
			if holder == "" {
				reject(ErrUnknownMember)
				continue
			}
			if id != "" && id != holder {
				reject(ErrFencedInstance)
				continue
			}
			id = holder
		}
		switch {
		case c.members[id] != nil:
			t.dropMember(g, c.members[id])
			removed = true
		case c.pending[id] != nil:
			t.dropPending(c, id)
			pending = true
		default:
			reject(ErrUnknownMember)
		}
	}
	switch {
	case removed:
		t.membershipChanged(g, "members left")
	case pending:
		t.tryCompleteJoin(g)
		t.dropClassic(g)
	}
	return results
}
