package coordinator

import (
	"strings"

	"github.com/leatlog/leat/internal/base"
)

const (
	dialedPrefix = "dialed."
	// DialedNode stands for the processes of all dialed Logs in NodesChanged.
	DialedNode base.NodeID = 0
	// DisconnectedEpoch is the epoch with which a server reports that the connection of a dialed member was closed. It is
	// invalid for other members, and in versions up to 0.5.0.
	DisconnectedEpoch int32 = -3
)

// DialedMemberID returns a new id for a member of a dialed Log. Such a member must reclaim its partitions; see
// base.ReclaimTimeout.
func DialedMemberID() string { return dialedPrefix + NewMemberID() }

// IsDialedMember reports whether id is a result of DialedMemberID.
func IsDialedMember(id string) bool { return strings.HasPrefix(id, dialedPrefix) }

// requireReclaim asks a member for a heartbeat, and removes it unless that arrives in time. A static member keeps its
// session, but its successor may replace it at once.
func (t *tx) requireReclaim(m *member) {
	m.unclaimed = true
	end := t.now.Add(max(base.ReclaimTimeout, t.opts.MemberNode(m.id).Grace))
	if m.meta.instanceID == "" && end.Before(m.sessionEnds) {
		m.sessionEnds = end
		t.timers.set(m)
	}
	t.partition.c.wake(memberName{m.group, m.id})
}

// followServerStarts requires one reclaim for each NodeState.ServerStart.
func (t *tx) followServerStarts(m *member, start uint64) {
	if start != 0 && start != m.serverStart {
		m.serverStart = start
		t.requireReclaim(m)
	}
}
