package coordinator

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/coordinator/assignor"
)

// A member that runs in a cluster node is sick while Options.NodeFailing reports that node. It gets only the topics
// that no other member can take, and has short deadlines.

const (
	// NodeGrace limits the session and rebalance timeouts of a sick member. Members on other nodes
	// than the coordinator's send a heartbeat every second.
	NodeGrace = 4 * time.Second
	// nodeNotice is the least that remains of such a session. One pause of the whole cluster may have both
	// fenced the node and delayed the heartbeat.
	nodeNotice = 500 * time.Millisecond
)

// NodesChanged reports that results of Options.NodeFailing may have changed. It does not block.
func (c *Coordinator) NodesChanged() {
	for index := range c.indexes.Range {
		index.(*topicIndex).markAllStale()
	}
}

// limitDeadlines shortens the deadlines of a member that is sick.
func (t *tx) limitDeadlines(m *member) {
	if !t.opts.NodeFailing(m.id) || m.current.epoch == StaticLeaveEpoch {
		return
	}
	silent := m.sessionTimeout - m.sessionEnds.Sub(t.now)
	if end := t.now.Add(max(NodeGrace-silent, nodeNotice)); end.Before(m.sessionEnds) && !m.sessionEnds.Equal(m.limited) {
		m.sessionEnds, m.limited = end, end
	}
	if end := t.now.Add(NodeGrace); end.Before(m.revokeEnds) {
		m.revokeEnds = end
	}
	t.timers.set(m)
}

// sickMembers returns the ids of the group's sick members, in ascending order.
func (t *tx) sickMembers(g *group) (ids []string) {
	for id := range g.members {
		if t.opts.NodeFailing(id) {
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
