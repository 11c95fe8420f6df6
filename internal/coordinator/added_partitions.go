package coordinator

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// All records of a partition that a topic gains are newer than the groups that already read the topic. Without an offset,
// such a group would start there by its reset policy, and silently skip what was written or deleted while it was stopped.
// So each offset stores how many partitions its topic had at the group's first commit, and the group's offset in any
// further partition is 0 until it commits another. Deleting that offset stores base.NoOffset in its place.

// tagFirstPartitions is leat's tagged field of OffsetCommitValue for offsetValue.firstPartitions.
const tagFirstPartitions = 10_001

// firstPartitions returns offsetValue.firstPartitions for each topic of the group that has it. g may be nil.
func (g *group) firstPartitions() map[TopicID]int32 {
	if g == nil || mirrorstate.IsMirrorGroup(g.id) { // a mirror takes an offset that it has not committed for a reset
		return nil
	}
	counts := make(map[TopicID]int32)
	for _, v := range g.offsets {
		count, ok := counts[v.topicID]
		if v.firstPartitions > 0 && (!ok || v.firstPartitions < count) {
			counts[v.topicID] = v.firstPartitions
		}
	}
	return counts
}

// firstPartitionsAfter returns offsetValue.firstPartitions for a commit. counts returns the result of firstPartitions,
// which reads all offsets, and is needed only for the first commit of a partition.
func (g *group) firstPartitionsAfter(k base.TopicPartition, topic Topic, counts func() map[TopicID]int32) int32 {
	if g == nil {
		return topic.Partitions
	}
	if old := g.offsets[k]; old != nil && old.topicID == topic.ID && old.firstPartitions > 0 {
		return old.firstPartitions
	}
	if count, ok := counts()[topic.ID]; ok {
		return count
	}
	return topic.Partitions
}

// isAdded reports whether a partition was added after a group's first commit. counts is the result of firstPartitions.
func isAdded(counts map[TopicID]int32, topic Topic, partition int32) bool {
	count, ok := counts[topic.ID]
	return ok && count <= partition && partition < topic.Partitions
}

// deletedAdded returns the record that keeps an added partition without an offset. It has no firstPartitions, so that it
// implies no offsets once the topic's other offsets are deleted.
func (t *tx) deletedAdded(g *group, k base.TopicPartition, topic Topic) *offsetRecord {
	v := &offsetValue{offset: int64(base.NoOffset), leaderEpoch: -1, commitMs: t.nowMs(), topicID: topic.ID}
	return &offsetRecord{g.id, k.Topic, k.Partition, v}
}

// isDeletedAdded reports whether v is the value of deletedAdded. v may be nil.
func (v *offsetValue) isDeletedAdded() bool {
	return v != nil && v.offset < 0 && v.firstPartitions == 0
}

// withAdded returns the partitions that have a stored offset, and those that were added to their topics, sorted.
func (t *tx) withAdded(stored []base.TopicPartition, counts map[TopicID]int32) []base.TopicPartition {
	all, seen := stored, make(map[string]bool)
	for _, k := range stored {
		if seen[k.Topic] {
			continue
		}
		seen[k.Topic] = true
		topic, _ := t.opts.Topics.Topic(k.Topic)
		for k.Partition = counts[topic.ID]; isAdded(counts, topic, k.Partition); k.Partition++ {
			all = append(all, k)
		}
	}
	slices.SortFunc(all, base.TopicPartition.Compare)
	return slices.Compact(all)
}
