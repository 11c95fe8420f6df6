package coordinator

import (
	"bytes"
	"context"
	"fmt"
)

// MemberAssignment is the leader's assignment for one member, as opaque bytes.
type MemberAssignment struct {
	Member     string
	Assignment []byte
}

// SyncRequest is the classic protocol's SyncGroup.
type SyncRequest struct {
	Group, Member string
	// InstanceID is a static member's group.instance.id. If empty, it is not checked.
	InstanceID string
	Generation int32
	// ProtocolType and Protocol must match the JoinResponse. If empty, they are not checked.
	ProtocolType, Protocol string
	// Assignments are ignored unless the member is the leader. Omitted members get an empty
	// assignment, and unknown members are skipped.
	Assignments []MemberAssignment
}

// SyncResponse carries a member's assignment.
type SyncResponse struct {
	ProtocolType, Protocol string
	Assignment             []byte
}

// SyncGroup returns a member's assignment and, if the member is the leader, stores the assignments
// of all members. It blocks until the leader's assignments are durable, which can take up to the
// rebalance timeout. A second request from the same member fails the first with
// ErrRebalanceInProgress.
//
// SyncGroup fails with a *MemberError wrapping ErrUnknownMember, ErrFencedInstance,
// ErrIllegalGeneration or ErrRebalanceInProgress; a *GroupError wrapping ErrInconsistentProtocol or
// ErrInvalidGroupID; or a *RequestError if the leader's assignments exceed
// ClassicOptions.GroupMaxBytes.
func (c *Coordinator) SyncGroup(ctx context.Context, req SyncRequest) (SyncResponse, error) {
	if err := checkClassicGroupID(req.Group); err != nil {
		return SyncResponse{}, err
	}
	return await(ctx, c, c.PartitionFor(req.Group), func(t *tx) (*pendingResponse[SyncResponse], error) { return t.sync(&req) })
}

func (t *tx) sync(req *SyncRequest) (*pendingResponse[SyncResponse], error) {
	if g := t.groups[req.Group]; g != nil && len(g.members) > 0 {
		return t.syncMixed(g, req)
	}
	g, m, err := t.checkClassic(req.Group, req.Member, req.InstanceID, req.Generation)
	if err != nil {
		return nil, err
	}
	c := g.classic
	if req.ProtocolType != "" && req.ProtocolType != c.protocolType || req.Protocol != "" && req.Protocol != c.protocol {
		return nil, &GroupError{Group: g.id, State: c.state, Err: ErrInconsistentProtocol,
			Detail: fmt.Sprintf("this generation uses protocol %q of type %q", clip([]byte(c.protocol), 64), clip([]byte(c.protocolType), 64))}
	}
	switch {
	case c.state == StatePreparingRebalance:
		return nil, t.classicError(g, m.id, m.instanceID, req.Generation, ErrRebalanceInProgress)
	case c.state == StateCompletingRebalance && c.leader == m.id:
		if err := t.assign(g, req.Assignments); err != nil {
			return nil, err
		}
	case c.state == StateCompletingRebalance:
		reply(t, &m.syncing, SyncResponse{}, t.classicError(g, m.id, m.instanceID, req.Generation, ErrRebalanceInProgress))
		m.synced, m.syncing = true, newPendingResponse[SyncResponse]()
		return m.syncing, nil
	}
	m.synced = true
	t.renewSession(m)
	return replyNow(t, c.assignedTo(m)), nil
}

// assign stores the leader's assignments and responds to the waiting members. The timer keeps
// running for members that have not synced yet.
func (t *tx) assign(g *group, assignments []MemberAssignment) error {
	c := g.classic
	given := make(map[string][]byte, len(c.members))
	for _, a := range assignments {
		if c.members[a.Member] != nil {
			given[a.Member] = a.Assignment
		}
	}
	v := c.asValue(t.nowMs())
	for i := range v.members {
		v.members[i].assignment = append([]byte(nil), given[v.members[i].id]...)
	}
	size := v.bytes()
	if limit := t.opts.Classic.GroupMaxBytes; size > limit {
		return &RequestError{"SyncRequest.Assignments",
			fmt.Sprintf("at most %d bytes encoded, including member metadata, got %d", limit, size)}
	}
	for i := range v.members {
		c.members[v.members[i].id].assignment = v.members[i].assignment
	}
	t.emit(&classicRecord{g.id, v})
	c.state = StateStable
	for _, m := range c.ordered() {
		if m.syncing != nil {
			reply(t, &m.syncing, c.assignedTo(m), nil)
			t.renewSession(m)
		}
	}
	return nil
}

func (c *classicGroup) assignedTo(m *classicMember) SyncResponse {
	return SyncResponse{ProtocolType: c.protocolType, Protocol: c.protocol, Assignment: bytes.Clone(m.assignment)}
}
