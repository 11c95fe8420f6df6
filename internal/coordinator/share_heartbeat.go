package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// ShareHeartbeatRequest is KIP-932's ShareGroupHeartbeat. A member uses it to join, renew its
// session, change its subscription and leave.
type ShareHeartbeatRequest struct {
	// Group is the group id, 1 to 32767 bytes.
	Group string
	// Member is the member id, 1 to 36 bytes, which the member chooses.
	Member string
	// Epoch is the member epoch from the last response, or JoinEpoch or LeaveEpoch.
	Epoch int32
	// Rack, ClientID and ClientHost are shown by DescribeGroup. Empty means unchanged.
	Rack, ClientID, ClientHost string
	// Topics are the names of the subscribed topics, which need not exist yet. Nil means unchanged.
	// A joining member must name at least one.
	Topics []string
}

// maxShareMemberBytes is the length of the longest member id, a UUID in its text form.
const maxShareMemberBytes = 36

// ShareHeartbeat handles one heartbeat of a share group's member and returns once its changes are
// durable. The response has an Assignment if it changed, if the request has Topics, or if the member
// missed a response.
//
// A partition is assigned only once the group has state in it. ShareHeartbeat waits for the leaders
// to create missing state, for up to a tenth of the session timeout. Later heartbeats retry the
// partitions that failed.
//
// It fails with ErrShareUnsupported; a *MemberError wrapping ErrUnknownMember or
// ErrFencedMemberEpoch, after which the member must rejoin; a *GroupError wrapping ErrGroupNotFound
// (also for a group of another type) or ErrGroupMaxSize; or a *RequestError.
func (c *Coordinator) ShareHeartbeat(ctx context.Context, req ShareHeartbeatRequest) (HeartbeatResponse, error) {
	if err := cmp.Or(c.checkShareSupported(), checkShareHeartbeat(&req)); err != nil {
		return HeartbeatResponse{}, err
	}
	if req.Epoch == JoinEpoch {
		if err := c.enableShare(ctx, req.Group); err != nil {
			return HeartbeatResponse{}, err
		}
	}
	beat := func(last bool) (shareBeat, error) {
		// A deposed coordinator's assignment is harmless, since partitions have no owner.
		return submitConfirmed(ctx, c, c.PartitionFor(req.Group), func(t *tx) (shareBeat, error) { return t.shareHeartbeat(&req, last) },
			func(shareBeat) bool { return false })
	}
	b, err := beat(false)
	if err != nil || len(b.unready) == 0 {
		return b.resp, err
	}
	deadline := time.Now().Add(c.opts.settings(req.Group).ShareSessionTimeout / 10)
	if err := c.createShareState(ctx, deadline, req.Group, b.unready); err != nil && ctx.Err() == nil {
		c.opts.Logger.Warn("creating share partitions failed; retrying on the next heartbeat", "group", req.Group, "err", err)
	}
	b, err = beat(true)
	return b.resp, err
}

// checkShareHeartbeat performs the stateless validation of a request. It copies the request's
// topics.
func checkShareHeartbeat(r *ShareHeartbeatRequest) (err error) {
	bad := func(field, rule string) error { return &RequestError{"ShareHeartbeatRequest." + field, rule} }
	if err := checkGroupID(r.Group); err != nil {
		return err
	}
	switch {
	case r.Member == "" || len(r.Member) > maxShareMemberBytes:
		return bad("Member", "1 to 36 bytes")
	case r.Epoch < LeaveEpoch:
		return bad("Epoch", "at least -1")
	case max(len(r.Rack), len(r.ClientID), len(r.ClientHost)) > maxStringBytes:
		return bad("Rack, ClientID and ClientHost", "at most 32767 bytes each")
	case r.Epoch == JoinEpoch && len(r.Topics) == 0:
		return bad("Topics", "set when joining")
	}
	r.Topics, err = checkSubscription("ShareHeartbeatRequest.Topics", r.Topics)
	return err
}

// shareBeat is the result of one attempt at a heartbeat: a response, or the subscribed topics that
// have partitions without state.
type shareBeat struct {
	resp    HeartbeatResponse
	unready []string
}

// shareHeartbeat applies a heartbeat. Unless last is set, it stops before it changes the member
// epoch if a topic is not ready, so that the same request can be applied again.
func (t *tx) shareHeartbeat(req *ShareHeartbeatRequest, last bool) (shareBeat, error) {
	g, err := t.admitShare(req)
	if err != nil {
		return shareBeat{}, err
	}
	own := t.opts.settings(g.id)
	resp := HeartbeatResponse{Member: req.Member, Epoch: LeaveEpoch, HeartbeatInterval: own.ShareHeartbeatInterval}
	if req.Epoch == LeaveEpoch {
		t.removeShareMember(g, req.Member)
		return shareBeat{resp: resp}, nil
	}
	m := t.updateShareMember(g, req)
	t.alarms.set(&m.session, t.now.Add(own.ShareSessionTimeout))
	if !last {
		if unready := t.unreadyTopics(g, m.meta.topics); len(unready) > 0 {
			return shareBeat{unready: unready}, nil
		}
	}
	before := m.current
	if before.epoch != g.epoch {
		// previous is the epoch that the member knows, however many responses it has missed.
		t.emit(&shareCurrentRecord{g.id, req.Member, &currentValue{epoch: g.epoch, previous: req.Epoch, assigned: g.assign(req.Member)}})
	}
	resp.Epoch = m.current.epoch
	if req.Topics != nil || req.Epoch != before.epoch || !m.current.assigned.equal(before.assigned) {
		resp.Assignment = &Assignment{Topics: g.named(m.current.assigned)}
	}
	return shareBeat{resp: resp}, nil
}

// admitShare returns the group if the heartbeat is allowed. It creates the group for its first
// member.
func (t *tx) admitShare(req *ShareHeartbeatRequest) (*shareGroup, error) {
	if req.Epoch == JoinEpoch {
		if err := t.createShare(req.Group); err != nil {
			return nil, err
		}
	}
	g, err := t.findShare(req.Group)
	if err != nil {
		return nil, err
	}
	switch m := g.members[req.Member]; {
	case m == nil && req.Epoch != JoinEpoch:
		return nil, &MemberError{Group: g.id, Member: req.Member, Epoch: req.Epoch, Current: -1, Err: ErrUnknownMember}
	case m == nil && len(g.members) >= t.opts.Share.GroupMaxSize:
		return nil, &GroupError{Group: g.id, State: g.state(), Err: ErrGroupMaxSize,
			Detail: fmt.Sprintf("the group has %d members (group.share.max.size)", len(g.members))}
	case req.Epoch > 0 && req.Epoch != m.current.epoch && req.Epoch != m.current.previous:
		return nil, &MemberError{Group: g.id, Member: req.Member, Epoch: req.Epoch, Current: m.current.epoch, Err: ErrFencedMemberEpoch}
	}
	return g, nil
}

// updateShareMember stores the member's metadata from the request, creating the member if needed.
func (t *tx) updateShareMember(g *shareGroup, req *ShareHeartbeatRequest) *shareMember {
	before := &memberValue{}
	if m := g.members[req.Member]; m != nil {
		before = m.meta
	}
	after := &memberValue{rack: cmp.Or(req.Rack, before.rack), clientID: cmp.Or(req.ClientID, before.clientID),
		clientHost: cmp.Or(req.ClientHost, before.clientHost), topics: before.topics}
	if req.Topics != nil {
		after.topics = req.Topics
	}
	if !sameMember(before, after) { // true for a new member, which has topics
		t.emit(&shareMemberRecord{g.id, req.Member, after})
	}
	if !slices.Equal(before.topics, after.topics) {
		t.reassignShare(g)
	}
	return g.members[req.Member]
}
