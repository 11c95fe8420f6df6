package coordinator

import (
	"encoding/binary"
	"hash/fnv"

	"github.com/leatlog/leat/internal/coordinator/assignor"
)

// rebalance increments the group epoch and computes a new target assignment.
func (t *tx) rebalance(g *group) {
	next := groupValue{epoch: g.epoch() + 1, hash: t.readTopics(g)}
	if len(g.members) == 0 {
		next.emptyMs = t.nowMs()
	}
	t.emit(&groupRecord{g.id, &next})
	t.retarget(g)
}

// refresh rebalances the group if a subscribed topic was created, deleted, recreated or given more
// partitions since the group epoch was set, or if its sick members have changed.
func (t *tx) refresh(g *group) {
	if len(g.members) > 0 && t.readTopics(g) != g.meta.hash {
		t.rebalance(g)
	}
}

// readTopics looks up the subscribed topics, updates g.names and returns a hash of their metadata
// and of the sick members.
func (t *tx) readTopics(g *group) int64 {
	t.matchPatterns(g)
	names := make(map[TopicID]string)
	h := fnv.New64a()
	for _, name := range g.subscribed() {
		topic, ok := t.opts.Topics.Topic(name)
		if !ok {
			continue
		}
		names[topic.ID] = name
		var b []byte
		b = binary.BigEndian.AppendUint32(b, uint32(len(name)))
		b = append(b, name...)
		b = append(b, topic.ID[:]...)
		b = binary.BigEndian.AppendUint32(b, uint32(topic.Partitions))
		h.Write(b) // never fails
	}
	for _, id := range t.sickMembers(g) {
		h.Write([]byte(id))
	}
	for tp := range g.owners { // keep the names of deleted topics while a member still owns their partitions
		if name, ok := g.names[tp.topic]; ok && names[tp.topic] == "" {
			names[tp.topic] = name
		}
	}
	g.names = names
	return int64(h.Sum64())
}

// preferred returns the server-side assignor that most members prefer, or the default. Ties go to
// the first name in sort order.
func (t *tx) preferred(g *group) string {
	votes := make(map[string]int)
	for _, m := range g.members {
		if m.meta.assignor != "" {
			votes[m.meta.assignor]++
		}
	}
	best, most := t.opts.Assignor, 0
	for name, n := range votes {
		if n > most || n == most && name < best {
			best, most = name, n
		}
	}
	return best
}

// retarget computes the target assignment for the group epoch. It passes the previous target to the
// assignor as the owned partitions, since members are converging on it.
func (t *tx) retarget(g *group) {
	ids := make(map[string]TopicID)
	counts := make(map[string]int32)
	for _, name := range g.subscribed() {
		if topic, ok := t.opts.Topics.Topic(name); ok {
			ids[name], counts[name] = topic.ID, topic.Partitions
		}
	}
	members := make([]assignor.Member, 0, len(g.members))
	for _, id := range g.sortedMembers() {
		m := g.members[id]
		owned := make(assignor.Partitions)
		for topic, list := range g.target[id] {
			if name := g.names[topic]; ids[name] == topic {
				owned[name] = list
			}
		}
		members = append(members, assignor.Member{ID: id, InstanceID: m.meta.instanceID,
			Topics: g.topics(m), Owned: owned})
	}
	relieve(members, t.sickMembers(g))
	assign, ok := assignor.Server(t.preferred(g))
	if !ok { // a replayed member prefers an assignor that this version lacks
		assign = assignor.Uniform
	}
	result := assign(members, counts)
	for _, m := range members {
		set := make(partitionSet, len(result[m.ID]))
		for name, list := range result[m.ID] {
			set[ids[name]] = list
		}
		if old, ok := g.target[m.ID]; !ok || !old.equal(set) {
			t.emit(&targetMemberRecord{g.id, m.ID, set})
		}
	}
	t.emit(&targetRecord{g.id, &targetValue{epoch: g.epoch()}})
}
