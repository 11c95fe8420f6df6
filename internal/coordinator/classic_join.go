package coordinator

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// JoinProtocol is a protocol that a classic member supports (for consumers, an assignor), with the
// member's metadata for it.
type JoinProtocol struct {
	Name     string
	Metadata []byte
}

// JoinRequest is the classic protocol's JoinGroup.
type JoinRequest struct {
	// Group is the group id, 1 to 32767 bytes.
	Group string
	// Member is empty for a new member, or for a static member that has restarted.
	Member string
	// InstanceID is group.instance.id; empty for a dynamic member.
	InstanceID string
	// ClientID and ClientHost are shown by DescribeGroup.
	ClientID, ClientHost string
	// SessionTimeout is how long the member may go without a heartbeat before it is removed. It
	// must be between ClassicOptions.MinSessionTimeout and MaxSessionTimeout.
	SessionTimeout time.Duration
	// RebalanceTimeout is how long the group waits for this member during a rebalance. Zero or
	// negative means SessionTimeout, as in JoinGroup v0.
	RebalanceTimeout time.Duration
	// ProtocolType is the kind of member, such as "consumer" or "connect". Required.
	ProtocolType string
	// Protocols lists 1 to 100 protocols in order of preference, with names of 1 to 32767 bytes and
	// at most ClassicOptions.MemberMaxBytes in total.
	Protocols []JoinProtocol
	// RequireMemberID makes a new dynamic member join twice, so that a member that never receives
	// the response leaves no state behind (KIP-394, JoinGroup v4+).
	RequireMemberID bool
	// CanSkipAssignment is set if the member supports JoinResponse.SkipAssignment (KIP-814,
	// JoinGroup v9+).
	CanSkipAssignment bool
}

// JoinResponse describes the new generation to a member.
type JoinResponse struct {
	Member                 string
	Generation             int32
	ProtocolType, Protocol string
	// Leader is the id of the member that computes the assignment. A static leader that restarts
	// without a rebalance and cannot skip the assignment gets its old id here, so that it acts as a
	// follower.
	Leader string
	// SkipAssignment tells the leader to keep the current assignment and sync without one.
	SkipAssignment bool
	// Members lists all members. It is set only for the leader.
	Members []JoinedMember
}

// JoinedMember describes a member to the leader.
type JoinedMember struct {
	Member, InstanceID string
	Metadata           []byte
}

// maxJoinProtocols limits the number of protocols per member.
const maxJoinProtocols = 100

// maxClientIDInMember limits the bytes of a client id that are used in a member id.
const maxClientIDInMember = 255

// JoinGroup adds a member to the next generation of its group. It blocks until that generation
// begins: when all members have joined, the rebalance timeout expires or, for an empty group, the
// initial delay has passed. This can take minutes. If ctx is done first, the member stays in the
// group until its session expires. A second request from the same member fails the first with
// ErrRebalanceInProgress.
//
// JoinGroup fails with a *MemberError wrapping ErrMemberIDRequired (rejoin with
// MemberError.Member), ErrUnknownMember (rejoin without an id), ErrFencedInstance or
// ErrRebalanceInProgress; a *GroupError wrapping ErrInconsistentProtocol, ErrGroupMaxSize,
// ErrInvalidSessionTimeout or ErrInvalidGroupID; or a *RequestError.
func (c *Coordinator) JoinGroup(ctx context.Context, req JoinRequest) (JoinResponse, error) {
	if err := c.checkJoin(&req); err != nil {
		return JoinResponse{}, err
	}
	return await(ctx, c, c.PartitionFor(req.Group), func(t *tx) (*pendingResponse[JoinResponse], error) { return t.join(&req) })
}

// checkJoin performs the stateless validation of a request and fills in defaults. It deep-copies
// the request's slices.
func (c *Coordinator) checkJoin(r *JoinRequest) error {
	bad := func(field, rule string) error { return &RequestError{"JoinRequest." + field, rule} }
	if err := checkClassicGroupID(r.Group); err != nil {
		return err
	}
	for field, s := range map[string]string{"Member": r.Member, "InstanceID": r.InstanceID, "ClientID": r.ClientID,
		"ClientHost": r.ClientHost, "ProtocolType": r.ProtocolType} {
		if len(s) > maxStringBytes {
			return bad(field, "at most 32767 bytes")
		}
	}
	if lo, hi := c.opts.Classic.MinSessionTimeout, c.opts.Classic.MaxSessionTimeout; r.SessionTimeout < lo || r.SessionTimeout > hi {
		return &GroupError{Group: r.Group, Err: ErrInvalidSessionTimeout,
			Detail: fmt.Sprintf("%v is not in [%v, %v]", r.SessionTimeout, lo, hi)}
	}
	if r.RebalanceTimeout <= 0 {
		r.RebalanceTimeout = r.SessionTimeout
	}
	r.RebalanceTimeout = min(r.RebalanceTimeout, math.MaxInt32*time.Millisecond)
	// Records store whole milliseconds.
	r.SessionTimeout = r.SessionTimeout.Truncate(time.Millisecond)
	r.RebalanceTimeout = max(r.RebalanceTimeout.Truncate(time.Millisecond), time.Millisecond)
	if r.ProtocolType == "" || len(r.Protocols) == 0 {
		return &GroupError{Group: r.Group, Err: ErrInconsistentProtocol, Detail: "missing protocol type or protocols"}
	}
	if len(r.Protocols) > maxJoinProtocols {
		return bad("Protocols", fmt.Sprintf("at most %d", maxJoinProtocols))
	}
	if n := protocolBytes(r.Protocols); n > c.opts.Classic.MemberMaxBytes {
		return bad("Protocols", fmt.Sprintf("at most %d bytes in total, got %d", c.opts.Classic.MemberMaxBytes, n))
	}
	protocols := make([]JoinProtocol, 0, len(r.Protocols))
	for _, p := range r.Protocols {
		if p.Name == "" || len(p.Name) > maxStringBytes {
			return bad("Protocols", "names of 1 to 32767 bytes")
		}
		if !slices.ContainsFunc(protocols, func(o JoinProtocol) bool { return o.Name == p.Name }) {
			protocols = append(protocols, JoinProtocol{p.Name, append([]byte(nil), p.Metadata...)})
		}
	}
	r.Protocols = protocols
	return nil
}

func (t *tx) join(req *JoinRequest) (*pendingResponse[JoinResponse], error) {
	if g := t.groups[req.Group]; g != nil && len(g.members) > 0 {
		return t.joinMixed(g, req)
	}
	g, old, err := t.admitClassic(req)
	if err != nil {
		return nil, err
	}
	if g == nil {
		g = t.group(req.Group)
	}
	c := g.classicGroup()
	switch {
	case old != nil && req.Member == "":
		return t.replaceStatic(g, old, req)
	case old != nil:
		return t.rejoin(g, old, req)
	case c.pending[req.Member] == nil && req.InstanceID == "" && req.RequireMemberID:
		return nil, t.issueMemberID(g, req)
	}
	return t.addMember(g, req), nil
}

// admitClassic checks whether the request is allowed, without changing state. It returns the group,
// if it exists, and the member that is rejoining or being replaced (nil for a new member).
func (t *tx) admitClassic(req *JoinRequest) (*group, *classicMember, error) {
	full := func(g *group, detail string) (*group, *classicMember, error) {
		return nil, nil, &GroupError{Group: req.Group, State: g.state(), Detail: detail, Err: ErrGroupMaxSize}
	}
	g := t.groups[req.Group]
	if g == nil {
		if err := t.checkNotShare(req.Group, ErrInconsistentProtocol); err != nil {
			return nil, nil, err
		}
		if req.Member != "" {
			return nil, nil, t.classicError(&group{id: req.Group}, req.Member, req.InstanceID, -1, ErrUnknownMember)
		}
		return nil, nil, t.checkNewGroup(req.Group)
	}
	c := g.classic
	if c == nil {
		if req.Member != "" {
			return nil, nil, t.classicError(g, req.Member, req.InstanceID, -1, ErrUnknownMember)
		}
		return g, nil, nil
	}

	old := c.members[req.Member]
	if req.InstanceID != "" {
		holder := c.static[req.InstanceID]
		switch {
		case req.Member == "":
			old = c.members[holder]
		case holder == "":
			return nil, nil, t.classicError(g, req.Member, req.InstanceID, -1, ErrUnknownMember)
		case holder != req.Member:
			return nil, nil, t.classicError(g, req.Member, req.InstanceID, -1, ErrFencedInstance)
		}
	}
	if req.Member != "" && old == nil && c.pending[req.Member] == nil {
		return nil, nil, t.classicError(g, req.Member, req.InstanceID, -1, ErrUnknownMember)
	}
	if !c.supports(req.ProtocolType, req.Protocols, old) {
		return nil, nil, &GroupError{Group: g.id, State: g.state(), Err: ErrInconsistentProtocol,
			Detail: fmt.Sprintf("the group's protocol type is %q, and the member has no protocol that all other members support", clip([]byte(c.protocolType), 64))}
	}
	if n := c.occupiedSlots(old); n >= t.opts.GroupMaxSize {
		return full(g, fmt.Sprintf("the group has %d members (group.max.size)", n))
	}
	total := c.bytes + protocolBytes(req.Protocols)
	if old != nil {
		total -= old.bytes()
	}
	if limit := 4 * t.opts.Classic.GroupMaxBytes; total > limit {
		return full(g, fmt.Sprintf("member metadata would total %d bytes, limit is %d", total, limit))
	}
	return g, old, nil
}

// occupiedSlots returns how many members other than m count toward the size limit. During a
// rebalance, dynamic members that have not rejoined do not count: slots go to the first to join.
func (c *classicGroup) occupiedSlots(m *classicMember) int {
	n := 0
	for _, o := range c.members {
		if o != m && (c.state != StatePreparingRebalance || o.joining != nil || o.instanceID != "") {
			n++
		}
	}
	return n
}

// newClassicID generates a member id as Kafka does: a readable prefix and a unique suffix.
func (t *tx) newClassicID(req *JoinRequest) string {
	name := strings.ToValidUTF8(req.ClientID, "?")
	if req.InstanceID != "" {
		name = strings.ToValidUTF8(req.InstanceID, "?")
	}
	for len(name) > maxClientIDInMember {
		_, n := utf8.DecodeLastRuneInString(name)
		name = name[:len(name)-n]
	}
	return name + "-" + t.opts.NewMemberID()
}

// issueMemberID issues the id that a new member must rejoin with, and reserves it for one session
// timeout. If too many ids are pending, it drops the oldest.
func (t *tx) issueMemberID(g *group, req *JoinRequest) error {
	c := g.classic
	if len(c.pending) >= t.opts.GroupMaxSize {
		oldest := ""
		for id, p := range c.pending {
			if oldest == "" || p.seq < c.pending[oldest].seq {
				oldest = id
			}
		}
		t.dropPending(c, oldest)
	}
	id := t.newClassicID(req)
	c.seq++
	p := &pendingMember{seq: c.seq}
	p.expires.fire = func(t *tx) { t.expirePending(g, id) }
	c.pending[id] = p
	t.alarms.set(&p.expires, t.now.Add(req.SessionTimeout))
	return t.classicError(g, id, "", -1, ErrMemberIDRequired)
}

// addMember adds a new member to the group.
func (t *tx) addMember(g *group, req *JoinRequest) *pendingResponse[JoinResponse] {
	c := t.toClassic(g)
	id := req.Member
	if id == "" {
		id = t.newClassicID(req)
	}
	t.dropPending(c, id)
	c.seq++
	m := &classicMember{id: id, instanceID: req.InstanceID, seq: c.seq, isNew: true, joining: newPendingResponse[JoinResponse]()}
	m.session.fire = func(t *tx) { t.expireSession(g, m) }
	t.alarms.set(&m.session, t.now.Add(newMemberJoinTimeout))
	if len(c.members) == 0 {
		c.protocolType = req.ProtocolType
	}
	c.members[id] = m
	if m.instanceID != "" {
		c.static[m.instanceID] = id
	}
	c.updateMember(m, req)
	c.grown = true
	a := m.joining
	t.membershipChanged(g, "a member joined")
	return a
}

// updateMember copies the protocols, client and timeouts from the request to m.
func (c *classicGroup) updateMember(m *classicMember, req *JoinRequest) {
	c.bytes += protocolBytes(req.Protocols) - m.bytes()
	m.protocols = req.Protocols
	m.clientID, m.clientHost = req.ClientID, req.ClientHost
	m.sessionTimeout, m.rebalanceTimeout = req.SessionTimeout, req.RebalanceTimeout
}

// rejoin handles JoinGroup from a known member. It starts a rebalance if the member's protocols
// have changed or if the member is the leader, which rejoins to request a new assignment.
func (t *tx) rejoin(g *group, m *classicMember, req *JoinRequest) (*pendingResponse[JoinResponse], error) {
	c := g.classic
	if !m.isNew && sameProtocols(m.protocols, req.Protocols) &&
		(c.state == StateCompletingRebalance || c.state == StateStable && c.leader != m.id) {
		// The previous response may have been lost.
		t.renewSession(m)
		return replyNow(t, c.joinResponse(m)), nil
	}
	reply(t, &m.joining, JoinResponse{}, t.classicError(g, m.id, m.instanceID, -1, ErrRebalanceInProgress))
	m.former = 0
	c.updateMember(m, req)
	m.joining = newPendingResponse[JoinResponse]()
	a := m.joining
	t.membershipChanged(g, "a member rejoined")
	return a, nil
}

// replaceStatic replaces a static member with its new process and fences the old one. A stable
// group does not rebalance if the subscription is unchanged (KIP-345).
func (t *tx) replaceStatic(g *group, old *classicMember, req *JoinRequest) (*pendingResponse[JoinResponse], error) {
	c := g.classic
	fenced := t.classicError(g, old.id, old.instanceID, -1, ErrFencedInstance)
	reply(t, &old.joining, JoinResponse{}, fenced)
	reply(t, &old.syncing, SyncResponse{}, fenced)
	leader := c.leader
	t.dropMember(g, old)

	c.seq++
	m := &classicMember{id: t.newClassicID(req), instanceID: req.InstanceID, assignment: old.assignment, seq: c.seq,
		isNew: old.isNew, synced: old.synced}
	m.session.fire = func(t *tx) { t.expireSession(g, m) }
	t.alarms.set(&m.session, t.now.Add(newMemberJoinTimeout))
	c.members[m.id] = m
	c.static[m.instanceID] = m.id
	if leader == old.id {
		c.leader = m.id
	}
	before := old.metadata(c.protocol)
	c.updateMember(m, req)

	if c.state == StateStable && c.selected() == c.protocol && sameSubscription(c.protocolType, before, m.metadata(c.protocol)) {
		t.emit(&classicRecord{g.id, c.asValue(c.value.stateMs)})
		t.renewSession(m)
		resp := c.joinResponse(m)
		if c.leader == m.id {
			resp.SkipAssignment = req.CanSkipAssignment
			if !req.CanSkipAssignment {
				resp.Leader, resp.Members = leader, nil
			}
		}
		return replyNow(t, resp), nil
	}
	m.joining = newPendingResponse[JoinResponse]()
	a := m.joining
	t.membershipChanged(g, "a static member restarted")
	return a, nil
}

// joinResponse returns the JoinResponse for a member of the current generation.
func (c *classicGroup) joinResponse(m *classicMember) JoinResponse {
	resp := JoinResponse{Member: m.id, Generation: c.generation, ProtocolType: c.protocolType, Protocol: c.protocol, Leader: c.leader}
	if c.leader == m.id {
		for _, o := range c.ordered() {
			resp.Members = append(resp.Members, JoinedMember{o.id, o.instanceID, bytes.Clone(o.metadata(c.protocol))})
		}
	}
	return resp
}
