package coordinator

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/coordinator/assignor"
)

// HeartbeatRequest is KIP-848's ConsumerGroupHeartbeat. A member uses it to join, renew its
// session, report changes, acknowledge revocations and leave.
type HeartbeatRequest struct {
	// Group is the group id, 1 to 32767 bytes.
	Group string
	// Member is the member id, at most 32767 bytes. The member chooses it (for example, 16 random
	// bytes) and keeps it for its lifetime. If it is empty with JoinEpoch, the coordinator
	// generates and returns an id.
	Member string
	// Epoch is the member epoch from the last response, or JoinEpoch, LeaveEpoch or
	// StaticLeaveEpoch.
	Epoch int32
	// InstanceID is a static member's group.instance.id. It is required in the first heartbeat and
	// when leaving, and optional otherwise.
	InstanceID string
	// Rack is the member's rack. Empty means unchanged.
	Rack string
	// ClientID and ClientHost are shown by DescribeGroup. Empty means unchanged.
	ClientID, ClientHost string
	// RebalanceTimeout is how long the member may take to revoke partitions before it is removed
	// (max.poll.interval.ms), in whole milliseconds. It must be positive when joining. Zero means
	// unchanged.
	RebalanceTimeout time.Duration
	// SessionTimeout overrides Options.SessionTimeout for an in-process member, starting with this
	// heartbeat. It must be between Options.MinSessionTimeout and MaxSessionTimeout. Kafka's
	// protocol has no such field, and a new coordinator learns the value from the next heartbeat
	// that sets it. Zero means unchanged.
	SessionTimeout time.Duration
	// Topics are the names of the subscribed topics, which need not exist yet. Nil means unchanged.
	Topics []string
	// TopicRegex is an RE2 expression of at most 1,024 bytes. The member also subscribes to every
	// existing or future topic, internal or not, whose whole name matches. A group may have 100 distinct
	// expressions. Nil means unchanged, and empty means none. A joining member must set Topics or
	// TopicRegex.
	TopicRegex *string
	// TopicFilter limits TopicRegex to the topics that the member is authorized to see. Nil allows
	// all topics.
	TopicFilter *access.Sight
	// Assignor is the member's preferred server-side assignor, one of assignor.ServerNames. Empty
	// means unchanged or no preference. The group uses the assignor that most members prefer.
	Assignor string
	// Owned are the partitions that the member is consuming, plus those from earlier responses that
	// it may still start to consume. Nil means unchanged since the last heartbeat, and an empty
	// non-nil slice means none; when joining, both mean none. To acknowledge a revocation, send the
	// remaining partitions.
	Owned []TopicPartitions
}

// HeartbeatResponse is the response to a HeartbeatRequest.
type HeartbeatResponse struct {
	// Member is the member id, and Epoch the member epoch to use from now on.
	Member string
	Epoch  int32
	// HeartbeatInterval is the maximum time until the next heartbeat.
	HeartbeatInterval time.Duration
	// Assignment is the member's complete assignment, ordered by topic, or nil if unchanged. For
	// any owned partition that is missing, the member must stop consuming, commit, and acknowledge
	// through HeartbeatRequest.Owned within its rebalance timeout.
	Assignment *Assignment
}

// Assignment is a set of partitions by topic.
type Assignment struct{ Topics []TopicPartitions }

// maxSubscriptionBytes limits the total size of a member's subscribed topic names, so that its
// record fits in a batch.
const maxSubscriptionBytes = 256 << 10

// Heartbeat handles one heartbeat and returns once its changes are durable.
//
// If a member joins a classic group, the group is upgraded to KIP-848 and keeps its classic members
// (online migration). This requires that they are consumers with decodable metadata; otherwise
// Heartbeat fails with ErrGroupNotFound, as it does for a share group.
//
// A rejected heartbeat returns a *MemberError, *GroupError or *RequestError. After ErrUnknownMember
// or ErrFencedMemberEpoch the member has lost its partitions; it must stop consuming and rejoin
// with JoinEpoch. After an error with an unknown outcome (ErrNotAvailable, ErrNotCoordinator or
// ctx's error) it must send a full heartbeat, with RebalanceTimeout, Topics, Owned and its last
// known Epoch. The response to a full heartbeat includes the Assignment, as does the response to
// any heartbeat whose Owned differs from the assignment.
func (c *Coordinator) Heartbeat(ctx context.Context, req HeartbeatRequest) (HeartbeatResponse, error) {
	if err := c.checkHeartbeat(&req); err != nil {
		return HeartbeatResponse{}, err
	}
	return submitConfirmed(ctx, c, c.PartitionFor(req.Group), func(t *tx) (HeartbeatResponse, error) { return t.heartbeat(&req) },
		func(resp HeartbeatResponse) bool { return resp.Assignment != nil })
}

// checkHeartbeat performs the stateless validation of a request and fills in defaults. It copies
// the request's topics.
func (c *Coordinator) checkHeartbeat(r *HeartbeatRequest) (err error) {
	bad := func(field, rule string) error { return &RequestError{"HeartbeatRequest." + field, rule} }
	if err := checkGroupID(r.Group); err != nil {
		return err
	}
	for field, s := range map[string]string{"Member": r.Member, "InstanceID": r.InstanceID, "Rack": r.Rack,
		"ClientID": r.ClientID, "ClientHost": r.ClientHost} {
		if len(s) > maxStringBytes {
			return bad(field, "at most 32767 bytes")
		}
	}
	switch {
	case r.Epoch == DisconnectedEpoch && IsDialedMember(r.Member):
	case r.Epoch < StaticLeaveEpoch:
		return bad("Epoch", "at least -2")
	case r.Epoch == StaticLeaveEpoch && r.InstanceID == "":
		return bad("InstanceID", "set when leaving with epoch -2")
	case r.Member == "" && r.Epoch != JoinEpoch:
		return bad("Member", "set after the first heartbeat")
	case r.RebalanceTimeout < 0 || r.RebalanceTimeout > math.MaxInt32*time.Millisecond ||
		r.RebalanceTimeout%time.Millisecond != 0:
		return bad("RebalanceTimeout", "whole milliseconds, at most 24 days")
	case r.SessionTimeout != 0 &&
		(r.SessionTimeout < c.opts.MinSessionTimeout || r.SessionTimeout > c.opts.MaxSessionTimeout):
		return bad("SessionTimeout", fmt.Sprintf("in [%v, %v]", c.opts.MinSessionTimeout, c.opts.MaxSessionTimeout))
	}
	if r.Epoch == JoinEpoch {
		switch {
		case r.RebalanceTimeout == 0:
			return bad("RebalanceTimeout", "positive when joining")
		case r.Topics == nil && (r.TopicRegex == nil || *r.TopicRegex == ""):
			return bad("Topics", "set when joining without TopicRegex")
		case len(r.Owned) > 0:
			return bad("Owned", "empty when joining")
		}
		if r.Member == "" {
			r.Member = c.opts.NewMemberID()
		}
		r.Owned = []TopicPartitions{}
	}
	if r.TopicRegex != nil && *r.TopicRegex != "" {
		if err := checkPattern(r.Group, *r.TopicRegex); err != nil {
			return err
		}
	}
	if r.Assignor != "" {
		if _, ok := assignor.Server(r.Assignor); !ok {
			return &GroupError{Group: r.Group, Detail: fmt.Sprintf("%q: use %s", clip([]byte(r.Assignor), 64), assignor.ServerNames),
				Err: ErrUnsupportedAssignor}
		}
	}
	r.Topics, err = checkSubscription("HeartbeatRequest.Topics", r.Topics)
	return err
}

// checkSubscription validates the topic names in a request field, and returns a sorted copy without
// duplicates. The copy is nil only if topics is nil.
func checkSubscription(field string, topics []string) ([]string, error) {
	size := 0
	for _, topic := range topics {
		if topic == "" || len(topic) > maxStringBytes {
			return nil, &RequestError{field, "names of 1 to 32767 bytes"}
		}
		size += len(topic) + 2
	}
	if size > maxSubscriptionBytes {
		return nil, &RequestError{field, "at most 256 KiB of names"}
	}
	topics = slices.Clone(topics)
	slices.Sort(topics)
	return slices.Compact(topics), nil
}

func (t *tx) heartbeat(req *HeartbeatRequest) (HeartbeatResponse, error) {
	upgraded, err := t.maybeUpgrade(req)
	if err != nil {
		return HeartbeatResponse{}, err
	}
	m, replaces, err := t.admit(req)
	if err != nil {
		return HeartbeatResponse{}, err
	}
	if req.Epoch < 0 {
		g := t.groups[req.Group]
		switch req.Epoch {
		case DisconnectedEpoch:
			t.requireReclaim(m)
		case StaticLeaveEpoch:
			t.leaveStatic(m)
		default:
			t.remove(g, m)
			t.membersRemoved(g)
		}
		return HeartbeatResponse{Member: req.Member, Epoch: req.Epoch, HeartbeatInterval: t.opts.settings(req.Group).HeartbeatInterval}, nil
	}

	t.toConsumer(req.Group)
	g := t.group(req.Group)
	// The assignment last sent to the member, as far as known. Nil for a new member.
	var lastSent partitionSet
	missed := false // whether the member appears to have missed a response
	if m != nil {
		lastSent = m.current.assigned
		missed = req.Epoch != m.current.epoch
	}
	changed := t.update(g, m, replaces, req)
	m = g.members[req.Member]
	changed = t.updateTopicFilter(g, m, req.TopicFilter, changed)
	owned := t.owned(req.Owned)
	if owned == nil && m.nothingToRevoke {
		owned = partitionSet{} // it received the last response and still owns nothing to revoke
	}
	// An upgrade needs a rebalance: the classic members' assignments may be incomplete, and
	// replacing a static member does not trigger one.
	if changed || upgraded {
		t.rebalance(g)
	} else if g.epoch() > g.assignmentEpoch {
		t.retarget(g)
	}
	t.reconcile(g, m, req.Epoch == JoinEpoch, owned)
	still, _ := owned.split(m.current.revoking)
	m.nothingToRevoke = m.current.state == MemberUnrevoked && req.Owned != nil && len(still) == 0

	own := t.opts.settings(g.id)
	if req.SessionTimeout != 0 {
		m.sessionTimeout, m.choseTimeout = req.SessionTimeout, true
	} else if !m.choseTimeout {
		m.sessionTimeout = m.ownSessionTimeout(own.SessionTimeout)
	}
	m.sessionEnds = t.now.Add(m.sessionTimeout)
	m.notified, m.unclaimed, m.serverStart = false, false, t.opts.MemberNode(m.id).ServerStart
	t.timers.set(m)
	t.limitDeadlines(m)

	resp := HeartbeatResponse{Member: m.id, Epoch: m.current.epoch, HeartbeatInterval: own.HeartbeatInterval}
	missed = missed || req.Owned != nil && !owned.equal(m.current.assigned)
	full := req.RebalanceTimeout != 0 && (req.Topics != nil || req.TopicRegex != nil) && req.Owned != nil
	if req.Epoch == JoinEpoch || full || missed || !m.current.assigned.equal(lastSent) {
		resp.Assignment = &Assignment{Topics: g.named(m.current.assigned)}
	}
	return resp, nil
}

// admit checks whether the heartbeat is allowed, without changing state. It returns the member, if
// it exists, or the member that a static member with a new id replaces.
func (t *tx) admit(req *HeartbeatRequest) (m, replaces *member, err error) {
	reject := func(current int32, kind error) (*member, *member, error) {
		return nil, nil, &MemberError{Group: req.Group, Member: req.Member, InstanceID: req.InstanceID,
			Epoch: req.Epoch, Current: current, Err: kind}
	}
	join := req.Epoch == JoinEpoch
	g := t.groups[req.Group]
	if g == nil {
		if err := t.checkNotShare(req.Group, ErrGroupNotFound); err != nil {
			return nil, nil, err
		}
		if !join {
			return reject(-1, ErrUnknownMember)
		}
		return nil, nil, t.checkNewGroup(req.Group)
	}
	m = g.members[req.Member]
	if m != nil && m.usesClassic() {
		if join {
			return nil, nil, errClassicMember
		}
		return reject(-1, ErrUnknownMember)
	}
	if req.InstanceID != "" {
		holder := g.members[g.static[req.InstanceID]]
		switch {
		case holder == nil && !join:
			return reject(-1, ErrUnknownMember)
		case holder != nil && holder.id != req.Member && !join:
			return reject(holder.current.epoch, ErrFencedInstance)
		case holder != nil && holder.id != req.Member && !holder.isReplaceable():
			return reject(holder.current.epoch, ErrUnreleasedInstance)
		case holder != nil && holder.id != req.Member && m == nil:
			return nil, holder, nil
		}
	}
	if req.TopicRegex != nil && *req.TopicRegex != "" && req.Epoch >= 0 && !g.canAddPattern(*req.TopicRegex, m) {
		return nil, nil, &GroupError{Group: g.id, State: g.state(), Err: ErrInvalidRegex,
			Detail: fmt.Sprintf("the group already uses %d other regular expressions", maxPatterns)}
	}
	if join {
		if m != nil && m.meta.instanceID != req.InstanceID {
			return nil, nil, &RequestError{"HeartbeatRequest.InstanceID", "the instance id that the member joined with"}
		}
		if m == nil && len(g.members) >= t.opts.GroupMaxSize {
			return nil, nil, &GroupError{Group: g.id, State: g.state(),
				Detail: fmt.Sprintf("the group has %d members (group.consumer.max.size)", len(g.members)), Err: ErrGroupMaxSize}
		}
		return m, nil, nil
	}
	switch {
	case m == nil:
		return reject(-1, ErrUnknownMember)
	case req.Epoch < 0:
		return m, nil, nil
	case req.Epoch == m.current.epoch:
		return m, nil, nil
	case req.Epoch == m.current.previous && req.Owned != nil && m.current.epoch > 0 &&
		t.owned(req.Owned).subsetOf(m.current.assigned):
		// The member missed the response with its new epoch.
		return m, nil, nil
	}
	return reject(m.current.epoch, ErrFencedMemberEpoch)
}

// owned converts a request's partitions to a set, or nil for a nil list. It skips topics that have
// no id and an unknown name.
func (t *tx) owned(list []TopicPartitions) partitionSet {
	if list == nil {
		return nil
	}
	s := partitionSet{}
	for _, tp := range list {
		id := tp.ID
		if id == (TopicID{}) {
			topic, ok := t.opts.Topics.Topic(tp.Topic)
			if !ok {
				continue
			}
			id = topic.ID
		}
		s.add(id, tp.Partitions...)
	}
	return s
}

// update stores the member's metadata from the request, creating the member if needed. It reports
// whether the group must rebalance.
func (t *tx) update(g *group, m, replaces *member, req *HeartbeatRequest) bool {
	before := &memberValue{rebalanceTimeoutMs: -1}
	switch {
	case m != nil:
		before = m.meta
	case replaces != nil:
		before = replaces.meta
	}
	after := *before
	after.classic = nil // the replaced member may be classic
	set := func(field *string, v string) {
		if v != "" {
			*field = v
		}
	}
	set(&after.instanceID, req.InstanceID)
	set(&after.rack, req.Rack)
	set(&after.clientID, req.ClientID)
	set(&after.clientHost, req.ClientHost)
	set(&after.assignor, req.Assignor)
	if req.Topics != nil {
		after.topics = req.Topics
	}
	if req.TopicRegex != nil {
		after.regex = *req.TopicRegex
	}
	if req.RebalanceTimeout != 0 {
		after.rebalanceTimeoutMs = int32(req.RebalanceTimeout / time.Millisecond)
	}

	return t.putMember(g, m, replaces, req.Member, before, &after)
}
