package coordinator

import (
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/access"
)

// shareGroup is a share group (KIP-932). Its members may consume the same partition at once, so
// they do not reconcile: a member's assignment follows from the subscriptions and the topics, and
// the member receives it with its next heartbeat.
//
// Durable fields change only in apply methods.
type shareGroup struct {
	id string
	// epoch increases whenever an assignment may have changed. It is 0 only during a replay.
	epoch   int32
	members map[string]*shareMember
	// topics are the topics in whose partitions the group may have state.
	topics map[TopicID]*shareTopic
}

// shareMember is a member of a share group.
type shareMember struct {
	meta    *memberValue  // only rack, clientID, clientHost and topics
	current *currentValue // only epoch, previous and assigned
	session alarm         // not durable
}

// shareGroup returns a share group, creating it if needed.
func (s *state) shareGroup(id string) *shareGroup {
	g := s.shares[id]
	if g == nil {
		g = &shareGroup{id: id, members: make(map[string]*shareMember), topics: make(map[TopicID]*shareTopic)}
		s.shares[id] = g
	}
	return g
}

// dropShare discards the share group if it has no state left.
func (s *state) dropShare(g *shareGroup) {
	if g.epoch == 0 && len(g.members) == 0 && len(g.topics) == 0 {
		delete(s.shares, g.id)
	}
}

// shareMember returns a member of a share group, creating both if needed.
func (s *state) shareMember(group, id string) *shareMember {
	g := s.shareGroup(group)
	m := g.members[id]
	if m == nil {
		m = &shareMember{meta: &memberValue{}, current: &currentValue{}}
		m.session.fire = func(t *tx) {
			t.opts.Logger.Warn("member removed", "group", group, "member", id, "epoch", m.current.epoch, "why", "session expired")
			t.removeShareMember(g, id)
		}
		g.members[id] = m
	}
	return m
}

func (g *shareGroup) state() State {
	if len(g.members) == 0 {
		return StateEmpty
	}
	return StateStable
}

// findShare returns an existing share group, or a *GroupError wrapping ErrGroupNotFound.
func (t *tx) findShare(id string) (*shareGroup, error) {
	if g := t.shares[id]; g != nil {
		return g, nil
	}
	if g := t.groups[id]; g != nil {
		return nil, &GroupError{Group: id, State: g.state(), Detail: "the group is a consumer group, not a share group; a queue needs a name of its own", Err: ErrGroupNotFound}
	}
	return nil, notFound(id)
}

// findEmptyShare is like findShare, but fails with ErrNonEmptyGroup if the group has members.
func (t *tx) findEmptyShare(id string) (*shareGroup, error) {
	g, err := t.findShare(id)
	if err == nil && len(g.members) > 0 {
		return nil, &GroupError{Group: id, State: g.state(), Detail: fmt.Sprintf("member count is %d", len(g.members)), Err: ErrNonEmptyGroup}
	}
	return g, err
}

// createShare creates a share group, unless a group of any type has that id.
func (t *tx) createShare(id string) error {
	if t.shares[id] != nil || t.groups[id] != nil {
		return nil
	}
	if err := t.checkNewGroup(id); err != nil {
		return err
	}
	t.emit(&shareGroupRecord{id, &groupValue{epoch: 1}})
	return nil
}

// checkNotShare rejects a consumer group request for a share group's id, with a *GroupError
// wrapping kind.
func (t *tx) checkNotShare(id string, kind error) error {
	if g := t.shares[id]; g != nil {
		return &GroupError{Group: id, State: g.state(), Detail: "the group is a share group", Err: kind}
	}
	return nil
}

// reassignShare increments the group epoch, so that each member's next heartbeat computes its
// assignment again.
func (t *tx) reassignShare(g *shareGroup) {
	t.emit(&shareGroupRecord{g.id, &groupValue{epoch: g.epoch + 1}})
}

func (t *tx) removeShareMember(g *shareGroup, id string) {
	t.emit(&shareCurrentRecord{g.id, id, nil})
	t.emit(&shareMemberRecord{g.id, id, nil})
	t.reassignShare(g)
}

// shareableTopic is like Topics.Topic, but hides internal topics.
func (t *tx) shareableTopic(name string) (Topic, bool) {
	if access.IsInternalTopic(name) {
		return Topic{}, false
	}
	return t.opts.Topics.Topic(name)
}

// shareWindow is the number of partitions of a topic up to which every subscriber gets them all.
// Any member can then take any record, so a slow member delays no partition. The limit keeps fetch
// requests small.
const shareWindow = 64

// shareAssignorName is the assignor that descriptions report. It is the only name that Kafka has.
const shareAssignorName = "simple"

// assign computes a member's assignment from the partitions that have state.
func (g *shareGroup) assign(member string) partitionSet {
	set := partitionSet{}
	for id, topic := range g.topics {
		if topic.deleting || !g.members[member].subscribes(topic.name) {
			continue
		}
		n := len(topic.ready)
		if n <= shareWindow {
			set.add(id, topic.ready...)
			continue
		}
		rank, subscribers := 0, 0
		for other, m := range g.members {
			if m.subscribes(topic.name) {
				subscribers++
				if other < member {
					rank++
				}
			}
		}
		// The windows start at even distances and wrap around. Each reaches at least to the next.
		start, size := rank*n/subscribers, max(shareWindow, (n+subscribers-1)/subscribers)
		set.add(id, slices.Concat(topic.ready[start:], topic.ready[:start])[:size]...)
	}
	return set
}

func (m *shareMember) subscribes(topic string) bool {
	_, ok := slices.BinarySearch(m.meta.topics, topic)
	return ok
}

// named is like group.named.
func (g *shareGroup) named(s partitionSet) []TopicPartitions {
	return s.named(func(id TopicID) string {
		if topic := g.topics[id]; topic != nil {
			return topic.name
		}
		return ""
	})
}

// describeShare implements DescribeGroup for a share group.
func (t *tx) describeShare(g *shareGroup, partition int32) GroupDescription {
	d := GroupDescription{Group: g.id, State: g.state(), Protocol: ProtocolShare, ProtocolType: string(ProtocolShare),
		Epoch: g.epoch, AssignmentEpoch: g.epoch, Assignor: shareAssignorName, Partition: partition}
	for _, id := range sortedKeys(g.members) {
		m := g.members[id]
		d.Members = append(d.Members, MemberDescription{Member: id, Rack: m.meta.rack, ClientID: m.meta.clientID,
			ClientHost: m.meta.clientHost, Epoch: m.current.epoch, State: MemberStable, Topics: slices.Clone(m.meta.topics),
			SessionTimeout: t.opts.settings(g.id).ShareSessionTimeout, Assigned: g.named(m.current.assigned)})
	}
	return d
}
