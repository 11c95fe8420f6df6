package coordinator

import (
	"maps"
	"slices"
	"time"
)

// expireOffsets removes what nobody will ask for any more: offsets of topics that
// are gone, offsets of groups without members after offsets.retention.minutes
// (KIP-211: counted from when the last member left, or the commit if that is
// later), and then groups without members and offsets. What a transaction may change stays until
// that has ended. What does not fit into one round waits for the next; it reports whether there
// is more.
func (t *tx) expireOffsets() (more bool) {
	for _, id := range slices.Sorted(maps.Keys(t.groups)) {
		g := t.groups[id]
		empty := !g.occupied() && (g.classic == nil || len(g.classic.pending) == 0)
		read, known := g.reads()
		retention := t.opts.settings(id).OffsetsRetention
		for _, k := range g.sortedOffsets() {
			v := g.offsets[k]
			old := v != nil && g.pending[k] == nil && (empty || known && !read[k.topic]) && retention >= 0 &&
				t.date.Sub(time.UnixMilli(max(v.commitMs, g.emptyMs()))) >= retention
			if !old && !t.outlived(g, k) {
				continue
			}
			if t.bytes > t.opts.MaxBatchBytes {
				return true
			}
			t.emit(&offsetRecord{g.id, k.topic, k.partition, nil})
		}
		if t.groups[id] == g && empty && len(g.offsets) == 0 && len(g.pending) == 0 {
			t.deleteGroup(g)
		}
	}
	return false
}

// reads returns the topics that members subscribe to, and whether that is known: not of
// members that are no consumers, nor while a classic group rebalances.
func (g *group) reads() (topics map[string]bool, known bool) {
	topics = make(map[string]bool)
	for _, topic := range g.subscribed() {
		topics[topic] = true
	}
	if c := g.classic; c != nil {
		return topics, c.state == StateStable && c.protocolType == protocolTypeConsumer && c.subscribed(topics)
	}
	return topics, true
}

// expireDeleted removes the offsets of topics that are gone, after a change of
// the topics.
func (t *tx) expireDeleted() (more bool) {
	for _, id := range slices.Sorted(maps.Keys(t.groups)) {
		g := t.groups[id]
		for _, k := range g.sortedOffsets() {
			if !t.outlived(g, k) {
				continue
			}
			if t.bytes > t.opts.MaxBatchBytes {
				return true
			}
			t.emit(&offsetRecord{g.id, k.topic, k.partition, nil})
		}
	}
	return false
}

// outlived reports whether all that a group has committed for a partition, or has pending, was of topics
// that are gone.
func (t *tx) outlived(g *group, k offsetKey) bool {
	topic, exists := t.opts.Topics.Topic(k.topic)
	v := g.offsets[k]
	return !exists || (v == nil || !v.of(topic.ID)) && !g.unstable(k, topic.ID)
}
