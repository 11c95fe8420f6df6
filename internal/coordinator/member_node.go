package coordinator

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/assignor"
)

const memberPrefix = "leat."

// NodeMemberID returns a new id for an in-process member of a cluster: "leat.NODE.EPOCH.RANDOM". Stored records thus
// keep the member's node across leaders of any version. epoch is the broker epoch, or 0 if the member outlasts its node.
func NodeMemberID(node base.NodeID, epoch uint64) string {
	return fmt.Sprintf("%s%d.%d.%s", memberPrefix, node, epoch, NewMemberID())
}

// NodeOfMember is the inverse of NodeMemberID. It returns zeros for other ids.
func NodeOfMember(id string) (node base.NodeID, epoch base.RaftIndex) {
	var numbers [2]uint64
	id, ok := strings.CutPrefix(id, memberPrefix)
	for i := 0; ok && i < len(numbers); i++ {
		field, rest, found := strings.Cut(id, ".")
		n, err := strconv.ParseUint(field, 10, 64)
		numbers[i], id, ok = n, rest, found && err == nil
	}
	if !ok {
		return 0, 0
	}
	return base.NodeID(numbers[0]), base.RaftIndex(numbers[1])
}

// nodeKey stands for a node in a topicIndex. It is not a valid topic name.
func nodeKey(node base.NodeID) string { return fmt.Sprint("node ", node) }

// NodeState is the state of the cluster node in whose process a member runs. A dialed member has only Grace and
// ServerStart. It is zero for other members.
type NodeState struct {
	// Sick means that the member gets only the topics that no other member can take.
	Sick bool
	// Gone means that the node is fenced or has restarted. That moves no partition while the member sends
	// heartbeats, because an overloaded cluster also fences nodes that work.
	Gone bool
	// Grace replaces base.ReclaimTimeout if it is longer, as it is while the disks of a cluster are slow.
	Grace time.Duration
	// ServerStart, unless 0, identifies the latest start of a server. A dialed member may have ended with its predecessor.
	ServerStart uint64
}

const (
	// NodeGrace limits the session of a member whose node is sick or gone, and the rebalance timeout on a sick
	// node. Members on other nodes than the coordinator's send a heartbeat every second.
	NodeGrace = 4 * time.Second
	// nodeNotice is the least that remains of such a session. One pause of the whole cluster may have both
	// fenced the node and delayed the heartbeat.
	nodeNotice = 500 * time.Millisecond
)

// NodesChanged reports that results of Options.MemberNode may have changed for the members on some nodes. It does not block.
func (c *Coordinator) NodesChanged(nodes ...base.NodeID) {
	for index := range c.indexes.Range {
		for _, node := range nodes {
			index.(*topicIndex).topicChanged(nodeKey(node))
		}
	}
}

// limitDeadlines shortens a member's deadlines according to the state of its node.
func (t *tx) limitDeadlines(m *member) {
	node := t.opts.MemberNode(m.id)
	t.followServerStarts(m, node.ServerStart)
	if !node.Sick && !node.Gone || m.current.epoch == StaticLeaveEpoch {
		return
	}
	silent := m.sessionTimeout - m.sessionEnds.Sub(t.now)
	if end := t.now.Add(max(NodeGrace-silent, nodeNotice)); end.Before(m.sessionEnds) && !m.sessionEnds.Equal(m.limited) {
		m.sessionEnds, m.limited = end, end
	}
	if end := t.now.Add(NodeGrace); node.Sick && end.Before(m.revokeEnds) {
		m.revokeEnds = end
	}
	t.timers.set(m)
}

// sickMembers returns the ids of the group's sick members, in ascending order.
func (t *tx) sickMembers(g *group) (ids []string) {
	for id := range g.members {
		if t.opts.MemberNode(id).Sick {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// relieve removes from the subscriptions of the sick members every topic that another member subscribes to.
func relieve(members []assignor.Member, sick []string) {
	if len(sick) == 0 {
		return
	}
	covered := make(map[string]bool)
	var relieved []*assignor.Member
	for i, m := range members {
		if _, ok := slices.BinarySearch(sick, m.ID); ok {
			relieved = append(relieved, &members[i])
			continue
		}
		for _, topic := range m.Topics {
			covered[topic] = true
		}
	}
	for _, m := range relieved {
		m.Topics = slices.DeleteFunc(slices.Clone(m.Topics), func(topic string) bool { return covered[topic] })
	}
}
