package coordinator

import (
	"time"

	"github.com/leatlog/leat/internal/auth/access"
)

// MemberState is where a member is on its way to the target assignment; the
// numbers are Kafka's.
type MemberState int8

const (
	// MemberStable: it has what the target of its epoch gives it.
	MemberStable MemberState = 1
	// MemberUnrevoked: it has to let go of partitions, and has not said so yet.
	MemberUnrevoked MemberState = 2
	// MemberUnreleased: it waits for partitions that others still have.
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

// The member epochs that are none.
const (
	// JoinEpoch is the epoch of a heartbeat that joins.
	JoinEpoch int32 = 0
	// LeaveEpoch is the epoch of a heartbeat that leaves for good.
	LeaveEpoch int32 = -1
	// StaticLeaveEpoch is the epoch of a heartbeat by which a static member
	// leaves and keeps its place until its session runs out.
	StaticLeaveEpoch int32 = -2
)

// member is one member of a group under KIP-848's protocol.
type member struct {
	group, id string
	meta      *memberValue
	current   *currentValue

	// The rest is not durable.

	sessionTimeout time.Duration
	choseTimeout   bool      // the member itself did, in HeartbeatRequest.SessionTimeout
	sessionEnds    time.Time // when it is removed unless it is heard of
	// revokeEnds is when it is removed unless it has revoked, or a classic one unless it
	// has joined again or synced; zero: nothing of that is awaited.
	revokeEnds time.Time
	// denied says that it had nothing of what it is to revoke when it was told so: it will
	// have nothing to say of that.
	denied bool
	// sight is which topics it may know of, as it was when it was heard of last, and seen those
	// of them that its pattern matches.
	sight *access.Sight
	seen  []string

	index    int  // in timers; -1: not there
	notified bool // its watchers were told of news since its last heartbeat
}

// member returns the member, making the group and it if there is none.
func (s *state) member(groupID, id string) *member {
	g := s.group(groupID)
	m := g.members[id]
	if m == nil {
		m = &member{group: groupID, id: id, index: -1, meta: &memberValue{}, current: &currentValue{state: MemberStable}}
		g.members[id] = m
	}
	return m
}

// defaultRebalanceTimeout is for a member whose record has none:
// max.poll.interval.ms of Kafka's consumers.
const defaultRebalanceTimeout = 5 * time.Minute

func (m *member) rebalanceTimeout() time.Duration {
	if m.meta.rebalanceTimeoutMs <= 0 {
		return defaultRebalanceTimeout
	}
	return time.Duration(m.meta.rebalanceTimeoutMs) * time.Millisecond
}

// usesClassic reports whether the member speaks the classic protocol.
func (m *member) usesClassic() bool { return m.meta.classic != nil }

// ownSessionTimeout is the session timeout of the member, or is one for its kind.
func (m *member) ownSessionTimeout(consumer time.Duration) time.Duration {
	if c := m.meta.classic; c != nil && c.sessionTimeoutMs > 0 {
		return time.Duration(c.sessionTimeoutMs) * time.Millisecond
	}
	return consumer
}

// hold notes m as the owner of what it has.
func (m *member) hold(owners map[topicPartition]string) {
	m.current.assigned.each(func(tp topicPartition) { owners[tp] = m.id })
	m.current.revoking.each(func(tp topicPartition) { owners[tp] = m.id })
}

// release takes m off as the owner of what it has.
func (m *member) release(owners map[topicPartition]string) {
	free := func(tp topicPartition) {
		if owners[tp] == m.id {
			delete(owners, tp)
		}
	}
	m.current.assigned.each(free)
	m.current.revoking.each(free)
}
