package coordinator

import (
	"bytes"
	"maps"
	"slices"
	"strings"
)

// TopicPartitions is a set of partitions of one topic. Requests identify the topic by ID, or by
// Topic if ID is zero. Responses set both, except that Topic is empty for a deleted topic, and list
// partitions in ascending order.
type TopicPartitions struct {
	Topic      string
	ID         TopicID
	Partitions []int32
}

// partitionSet is a set of partitions by topic id. Each list is sorted, non-empty and free of
// duplicates. A set is immutable once it is part of a group.
type partitionSet map[TopicID][]int32

// topicPartition is one partition of a topic.
type topicPartition struct {
	topic     TopicID
	partition int32
}

// ids returns the topic ids in ascending order.
func (s partitionSet) ids() []TopicID { return sortedTopicIDs(s) }

func sortedTopicIDs[V any](m map[TopicID]V) []TopicID {
	return slices.SortedFunc(maps.Keys(m), func(a, b TopicID) int { return bytes.Compare(a[:], b[:]) })
}

// named copies s into a list sorted by topic name.
func (s partitionSet) named(name func(TopicID) string) []TopicPartitions {
	out := make([]TopicPartitions, 0, len(s))
	for _, id := range s.ids() {
		out = append(out, TopicPartitions{Topic: name(id), ID: id, Partitions: slices.Clone(s[id])})
	}
	slices.SortStableFunc(out, func(a, b TopicPartitions) int { return strings.Compare(a.Topic, b.Topic) })
	return out
}

// add inserts partitions into a set under construction, keeping it sorted.
func (s partitionSet) add(id TopicID, partitions ...int32) {
	list := append(s[id], partitions...)
	if len(list) == 0 {
		return
	}
	slices.Sort(list)
	s[id] = slices.Compact(list)
}

func (s partitionSet) has(id TopicID, partition int32) bool {
	_, ok := slices.BinarySearch(s[id], partition)
	return ok
}

func (s partitionSet) equal(o partitionSet) bool {
	return maps.EqualFunc(s, o, slices.Equal[[]int32])
}

// split returns the partitions of s that are in o, and those that are not.
func (s partitionSet) split(o partitionSet) (in, out partitionSet) {
	in, out = partitionSet{}, partitionSet{}
	for id, list := range s {
		for _, p := range list {
			if o.has(id, p) {
				in[id] = append(in[id], p)
			} else {
				out[id] = append(out[id], p)
			}
		}
	}
	return in, out
}

// subsetOf reports whether all of s is in o.
func (s partitionSet) subsetOf(o partitionSet) bool {
	_, out := s.split(o)
	return len(out) == 0
}

// each calls fn with every partition, in no particular order.
func (s partitionSet) each(fn func(topicPartition)) {
	for id, list := range s {
		for _, p := range list {
			fn(topicPartition{id, p})
		}
	}
}
