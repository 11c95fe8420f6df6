package coordinator

import (
	"context"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// ExpireOffsets deletes the expired offsets of a partition now, instead of at the next periodic check.
func (c *Coordinator) ExpireOffsets(ctx context.Context, number int32) error {
	for {
		more, err := submit(ctx, c, number, func(t *tx) (bool, error) { return t.expireOffsets(), nil })
		if err != nil || !more {
			return err
		}
	}
}

// expireOffsets deletes the offsets of deleted topics, expired offsets, and then groups with
// neither members nor offsets. It reports whether work remains that did not fit in this cycle.
func (t *tx) expireOffsets() (more bool) {
	for _, id := range slices.Sorted(maps.Keys(t.groups)) {
		g := t.groups[id]
		empty := !g.occupied() && (g.classic == nil || len(g.classic.pending) == 0)
		expired, count := t.expiryRule(g, empty), 0
		for _, k := range g.sortedOffsets() {
			deleted := t.topicDeleted(g, k)
			if !deleted && !expired(k) {
				continue
			}
			more = t.Full()
			if more {
				break
			}
			t.emit(&offsetRecord{g.id, k.Topic, k.Partition, nil})
			if !deleted {
				count++
			}
		}
		if count > 0 {
			t.opts.Logger.Info("committed offsets expired", "group", id, "partitions", count)
		}
		if more {
			return true
		}
		if t.groups[id] == g && empty && len(g.offsets) == 0 && len(g.pending) == 0 {
			t.deleteGroup(g)
		}
	}
	return false
}

// expiryRule returns a function that reports whether an offset of the group has expired.
//
// An offset of an empty group, or of a topic that no member subscribes to, expires
// offsets.retention.minutes after the last member left or the commit, whichever is later (KIP-211). An
// offset that an open transaction may change does not expire, nor does one of sourceUpdate. The
// offsets of a mirror never expire, because it would copy its records again.
func (t *tx) expiryRule(g *group, empty bool) func(base.TopicPartition) bool {
	retention := t.opts.settings(g.id).OffsetsRetention
	if retention <= 0 || mirrorstate.IsMirrorGroup(g.id) {
		return func(base.TopicPartition) bool { return false }
	}
	read, known := g.subscribedTopicSet()
	clock := t.opts.Guard.Read()
	return func(k base.TopicPartition) bool {
		v := g.offsets[k]
		unused := v != nil && g.pending[k] == nil && (empty || known && !read[k.Topic])
		emptyLongEnough := g.emptyMs() == 0 || clock.Due(g.emptyMs(), retention)
		return unused && emptyLongEnough && clock.Due(v.commitMs, retention) && g.sourceOf(v) != sourceUpdate
	}
}

// subscribedTopicSet returns the topics that members subscribe to. known is false if the members
// are not consumers or a classic group is rebalancing.
func (g *group) subscribedTopicSet() (topics map[string]bool, known bool) {
	topics = make(map[string]bool)
	for _, topic := range g.subscribed() {
		topics[topic] = true
	}
	if c := g.classic; c != nil {
		return topics, c.state == StateStable && c.protocolType == protocolTypeConsumer && c.subscribed(topics)
	}
	return topics, true
}

// expireDeleted deletes a group's offsets of deleted topics. It reports whether work remains that did
// not fit in this cycle.
func (t *tx) expireDeleted(g *group) (more bool) {
	for _, k := range g.sortedOffsets() {
		if !t.topicDeleted(g, k) {
			continue
		}
		if t.Full() {
			return true
		}
		t.emit(&offsetRecord{g.id, k.Topic, k.Partition, nil})
	}
	return false
}

// topicDeleted reports whether all of the group's committed and pending offsets for k belong to
// deleted topics.
func (t *tx) topicDeleted(g *group, k base.TopicPartition) bool {
	topic, exists := t.opts.Topics.Topic(k.Topic)
	v := g.offsets[k]
	return !exists || (v == nil || !v.of(topic.ID)) && !g.unstable(k, topic.ID)
}
