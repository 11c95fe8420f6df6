package coordinator

import (
	"fmt"
	"slices"
	"time"
)

// A group can switch protocols while it has members (KIP-848 online migration,
// group.consumer.migration.policy=bidirectional). It is a KIP-848 group as long as at least one
// member uses that protocol.
//
//	classic group ──a member joins by Heartbeat──▶ KIP-848 group, members of both kinds
//	      ▲                                                 │
//	      └── the last KIP-848 member leaves, others stay ──┘

// errClassicMember rejects a Heartbeat that uses a classic member's id.
var errClassicMember = &RequestError{"HeartbeatRequest.Member", "different from the id of every classic member"}

// maybeUpgrade upgrades a classic group to KIP-848 if the request joins it. On error the group is
// unchanged. After an upgrade, admit does not reject the request.
func (t *tx) maybeUpgrade(req *HeartbeatRequest) (upgraded bool, err error) {
	g := t.groups[req.Group]
	if req.Epoch != JoinEpoch || g == nil || g.classic == nil || g.classic.state == StateEmpty {
		// A request with an epoch is from a former member that is now unknown. It releases its
		// partitions and then rejoins.
		return false, nil
	}
	if err := t.mayUpgrade(g, req); err != nil {
		return false, err
	}
	t.upgrade(g)
	return true, nil
}

func (t *tx) mayUpgrade(g *group, req *HeartbeatRequest) error {
	c := g.classic
	reject := func(kind error, format string, args ...any) error {
		return &GroupError{Group: g.id, State: g.state(), Err: kind, Detail: fmt.Sprintf(format, args...)}
	}
	if c.protocolType != protocolTypeConsumer {
		return reject(ErrGroupNotFound, "the group's classic members have protocol type %q", clip([]byte(c.protocolType), 64))
	}
	if c.members[req.Member] != nil {
		return errClassicMember
	}
	n, size := 1, 0
	for _, m := range c.members {
		if m.isNew {
			continue // it will rejoin
		}
		if _, ok := readSubscription(m.protocols[0].Metadata); !ok || !readableAssignment(m.assignment) {
			return reject(ErrGroupNotFound, "cannot decode the subscription or assignment of classic member %q", m.id)
		}
		if m.instanceID == "" || m.instanceID != req.InstanceID {
			n++
		}
		size += m.bytes() + len(m.assignment)
	}
	if n > t.opts.GroupMaxSize {
		return reject(ErrGroupMaxSize, "the group would have %d members (group.consumer.max.size)", n)
	}
	if limit := t.opts.Classic.GroupMaxBytes; size > limit {
		return reject(ErrGroupMaxSize, "member metadata totals %d bytes, limit for an upgrade to KIP-848 is %d", size, limit)
	}
	return nil
}

// upgrade converts a classic group to KIP-848. Each member keeps its last assignment, plus the
// partitions that it reported owning when it joined and may not have revoked yet. The generation
// becomes its member epoch. Waiting members are told to rejoin, and members that were never part of
// a generation are dropped.
func (t *tx) upgrade(g *group) {
	c := g.classic
	t.opts.Logger.Info("upgrading group to the KIP-848 protocol", "group", g.id, "generation", c.generation, "members", len(c.members))
	epoch := max(c.generation, 0)
	taken := make(map[topicPartition]bool)
	type moved struct {
		id      string
		meta    *memberValue
		current *currentValue
	}
	var all []moved
	for _, m := range c.ordered() {
		again := t.classicError(g, m.id, m.instanceID, c.generation, ErrRebalanceInProgress)
		reply(t, &m.joining, JoinResponse{}, again)
		reply(t, &m.syncing, SyncResponse{}, again)
		t.alarms.stop(&m.session)
		if m.isNew {
			continue
		}
		sub, _ := readSubscription(m.protocols[0].Metadata)
		at := epoch
		if m.former != 0 {
			at = m.former
		}
		all = append(all, moved{m.id,
			&memberValue{instanceID: m.instanceID, rack: sub.rack, clientID: m.clientID, clientHost: m.clientHost, topics: sub.topics,
				rebalanceTimeoutMs: millis32(m.rebalanceTimeout),
				classic:            &classicSupport{sessionTimeoutMs: millis32(m.sessionTimeout), protocols: m.protocols}},
			&currentValue{epoch: at, previous: at, state: MemberStable, assigned: partitionSet{}, revoking: partitionSet{}}})
		given := assignedPartitions(m.assignment, func(string) (id TopicID) { return })
		t.claimPartitions(all[len(all)-1].current.assigned, given, taken)
	}
	for _, m := range all {
		sub, _ := readSubscription(m.meta.classic.protocols[0].Metadata)
		t.claimPartitions(m.current.assigned, sub.owned, taken)
	}
	for id := range c.pending { // order is irrelevant: this only stops alarms
		t.dropPending(c, id)
	}
	t.alarms.stop(&c.timer)

	for _, m := range all {
		t.emit(&memberRecord{g.id, m.id, m.meta})
	}
	if len(all) > 0 {
		t.emit(&groupRecord{g.id, &groupValue{epoch: epoch, hash: t.readTopics(g)}})
		for _, m := range all {
			t.emit(&targetMemberRecord{g.id, m.id, m.current.assigned})
		}
		t.emit(&targetRecord{g.id, &targetValue{epoch: epoch}})
	}
	for _, m := range all {
		t.emit(&currentRecord{g.id, m.id, m.current})
		mm := g.members[m.id]
		mm.sessionTimeout = mm.ownSessionTimeout(t.opts.settings(g.id).SessionTimeout)
		mm.sessionEnds = t.now.Add(mm.sessionTimeout)
		t.timers.set(mm)
	}
	if c.value != nil {
		t.emit(&classicRecord{g.id, nil})
	}
	g.classic = nil
	t.drop(g)
}

// claimPartitions adds to set the partitions in list that exist and are not yet taken. A classic
// leader's assignment may be invalid.
func (t *tx) claimPartitions(set partitionSet, list []TopicPartitions, taken map[topicPartition]bool) {
	for _, tp := range list {
		topic := t.topic(tp.Topic)
		for _, p := range tp.Partitions {
			at := topicPartition{topic.ID, p}
			if p >= 0 && p < topic.Partitions && !taken[at] {
				taken[at] = true
				set.add(topic.ID, p)
			}
		}
	}
}

// topic returns the named topic, or the zero value if it does not exist.
func (t *tx) topic(name string) Topic {
	topic, _ := t.opts.Topics.Topic(name)
	return topic
}

func millis32(d time.Duration) int32 { return int32(d / time.Millisecond) }

// membersRemoved downgrades or rebalances a KIP-848 group after members were removed.
func (t *tx) membersRemoved(g *group) {
	if !t.downgrade(g, "") {
		t.rebalance(g)
	}
}

// downgrade converts a KIP-848 group to the classic protocol if all members other than except are
// classic, and tells them to rejoin. except is a departing member, and may be the only one.
// downgrade reports whether it converted the group.
func (t *tx) downgrade(g *group, except string) bool {
	c := t.classicFrom(g, except)
	if c == nil {
		return false
	}
	value := c.asValue(t.nowMs())
	if value.bytes() > t.opts.Classic.GroupMaxBytes {
		return false // too large; keep using server-side assignment
	}
	t.opts.Logger.Info("downgrading group to the classic protocol", "group", g.id, "epoch", g.epoch(), "members", len(c.members))
	t.emit(&classicRecord{g.id, value}) // first, so that the group is never dropped as empty
	for _, id := range g.sortedMembers() {
		t.remove(g, g.members[id])
	}
	t.clearConsumer(g)
	g.classic, c.value = c, value
	for _, m := range c.ordered() {
		m.session.fire = func(t *tx) { t.expireSession(g, m) }
		t.alarms.set(&m.session, t.now.Add(m.sessionTimeout))
	}
	if len(c.members) > 0 {
		t.prepareRebalance(g, "the last KIP-848 member left")
	}
	return true
}

// classicFrom returns the classic form of a KIP-848 group, or nil if the group cannot be
// downgraded.
//
// The generation follows the group epoch and has no leader, which tells a coordinator that replays
// the log that a rebalance is due. Until then, members keep using their member epochs.
func (t *tx) classicFrom(g *group, except string) *classicGroup {
	c := newClassicGroup()
	c.state, c.protocolType, c.generation = StateStable, protocolTypeConsumer, g.epoch()
	c.generation = c.nextGeneration()
	for _, id := range g.sortedMembers() {
		m := g.members[id]
		if id == except {
			continue
		}
		if !m.usesClassic() {
			return nil
		}
		has := partitionSet{}
		m.current.assigned.each(func(tp topicPartition) { has.add(tp.topic, tp.partition) })
		m.current.revoking.each(func(tp topicPartition) { has.add(tp.topic, tp.partition) })
		sub, _ := readSubscription(m.meta.classic.protocols[0].Metadata)
		c.seq++
		cm := &classicMember{id: id, instanceID: m.meta.instanceID, clientID: m.meta.clientID, clientHost: m.meta.clientHost,
			sessionTimeout: m.sessionTimeout, rebalanceTimeout: m.rebalanceTimeout(), protocols: m.meta.classic.protocols,
			assignment: writeAssignment(sub.version, t.existingPartitions(g, has)), seq: c.seq, synced: true, former: m.current.epoch}
		c.members[id] = cm
		c.bytes += cm.bytes()
		if cm.instanceID != "" {
			c.static[cm.instanceID] = id
		}
	}
	if len(c.members) == 0 {
		if except == "" {
			return nil
		}
		c.state = StateEmpty
		return c
	}
	c.protocol = c.selected()
	if c.protocol == "" {
		return nil
	}
	return c
}

// existingPartitions is like group.named but omits deleted topics.
func (t *tx) existingPartitions(g *group, s partitionSet) []TopicPartitions {
	return slices.DeleteFunc(g.named(s), func(tp TopicPartitions) bool {
		return tp.Topic == "" || t.topic(tp.Topic).ID != tp.ID
	})
}
