package coordinator

import (
	"cmp"
	"time"

	"github.com/leatlog/leat/internal/access"
)

// MemberState is a member's reconciliation state. The values are stored in records; Kafka numbers
// the same states from 0.
type MemberState int8

const (
	// MemberStable means that the member has the target assignment of its epoch.
	MemberStable MemberState = 1
	// MemberUnrevoked means that the member must revoke partitions and has not acknowledged that
	// yet.
	MemberUnrevoked MemberState = 2
	// MemberUnreleased means that the member is waiting for partitions that other members still
	// own.
	MemberUnreleased MemberState = 3
)

func (s MemberState) String() string {
	switch s {
	case MemberStable:
		return "Stable"
	case MemberUnrevoked:
		return "UnrevokedPartitions"
	case MemberUnreleased:
		return "UnreleasedPartitions"
	}
	return "Unknown"
}

// Special member epochs.
const (
	// JoinEpoch is the epoch with which a member joins.
	JoinEpoch int32 = 0
	// LeaveEpoch is the epoch with which a member leaves permanently.
	LeaveEpoch int32 = -1
	// StaticLeaveEpoch is the epoch with which a static member leaves temporarily. It keeps its
	// assignment until its session expires.
	StaticLeaveEpoch int32 = -2
)

// member is a member of a KIP-848 group.
type member struct {
	group, id string
	meta      *memberValue
	current   *currentValue

	// The remaining fields are not durable.

	sessionTimeout time.Duration
	choseTimeout   bool      // sessionTimeout came from HeartbeatRequest.SessionTimeout
	sessionEnds    time.Time // deadline for the next heartbeat
	limited        time.Time // the last sessionEnds that limitDeadlines has set
	// unclaimed is set from requireReclaim until the next heartbeat. serverStart is the last NodeState.ServerStart that the
	// member has been asked about, or has outlived.
	unclaimed   bool
	serverStart uint64
	// revokeEnds is the deadline to revoke partitions or, for a classic member, to rejoin or sync.
	// It is zero if nothing is outstanding.
	revokeEnds time.Time
	// nothingToRevoke is set if the member reported owning none of the partitions that it was told
	// to revoke. It will then send no acknowledgment.
	nothingToRevoke bool
	// topicFilter selects the topics that the member was authorized to see at its last heartbeat.
	// visibleTopics are those among them that match its pattern.
	topicFilter   *access.Sight
	visibleTopics []string

	pos      int  // index in timers plus one; 0 if not in timers
	notified bool // its watchers have been notified since its last heartbeat
}

// member returns a member, creating it and its group if needed.
func (s *state) member(groupID, id string) *member {
	g := s.group(groupID)
	m := g.members[id]
	if m == nil {
		m = &member{group: groupID, id: id, meta: &memberValue{}, current: &currentValue{state: MemberStable}}
		g.members[id] = m
		if node, _ := NodeOfMember(id); node != 0 || IsDialedMember(id) {
			s.index.add(groupID, nodeKey(node))
		}
	}
	return m
}

// defaultRebalanceTimeout applies if a member's record has no rebalance timeout. It is the default
// max.poll.interval.ms of Kafka's consumer.
const defaultRebalanceTimeout = 5 * time.Minute

func (m *member) rebalanceTimeout() time.Duration {
	if m.meta.rebalanceTimeoutMs <= 0 {
		return defaultRebalanceTimeout
	}
	return time.Duration(m.meta.rebalanceTimeoutMs) * time.Millisecond
}

// usesClassic reports whether the member uses the classic protocol.
func (m *member) usesClassic() bool { return m.meta.classic != nil }

// ownSessionTimeout returns a classic member's own session timeout, and otherwise consumer.
func (m *member) ownSessionTimeout(consumer time.Duration) time.Duration {
	if c := m.meta.classic; c != nil && c.sessionTimeoutMs > 0 {
		return time.Duration(c.sessionTimeoutMs) * time.Millisecond
	}
	return consumer
}

// hold records m as the owner of its assigned and revoking partitions.
func (m *member) hold(owners map[topicPartition]string) {
	m.current.assigned.each(func(tp topicPartition) { owners[tp] = m.id })
	m.current.revoking.each(func(tp topicPartition) { owners[tp] = m.id })
}

// release removes m as the owner of its assigned and revoking partitions.
func (m *member) release(owners map[topicPartition]string) {
	free := func(tp topicPartition) {
		if owners[tp] == m.id {
			delete(owners, tp)
		}
	}
	m.current.assigned.each(free)
	m.current.revoking.each(free)
}

// due returns the deadline at which the member is removed.
func (m *member) due() time.Time {
	if !m.revokeEnds.IsZero() && m.revokeEnds.Before(m.sessionEnds) {
		return m.revokeEnds
	}
	return m.sessionEnds
}

func (m *member) before(o *member) bool {
	if c := m.due().Compare(o.due()); c != 0 {
		return c < 0
	}
	return cmp.Or(cmp.Compare(m.group, o.group), cmp.Compare(m.id, o.id)) < 0
}

func (m *member) position() *int { return &m.pos }

// isReplaceable reports whether a new member with the same instance id may take the place of a static member.
func (m *member) isReplaceable() bool {
	return m.current.epoch == StaticLeaveEpoch || m.usesClassic() || m.unclaimed
}
