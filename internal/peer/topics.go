package peer

import (
	"encoding/hex"
	"fmt"
)

// TopicPartition identifies a partition. If both the topic name and ID are set, the ID takes
// precedence. The name is then used in errors, and with peers that do not support topic IDs.
type TopicPartition struct {
	Topic     string
	TopicID   [16]byte // zero if unknown
	Partition int32
}

func (t *TopicPartition) hasID() bool { return t.TopicID != [16]byte{} }

// label returns the topic's name for use in errors, or else its ID.
func (t *TopicPartition) label() string {
	if t.Topic == "" && t.hasID() {
		return hex.EncodeToString(t.TopicID[:])
	}
	return t.Topic
}

// validate checks that t can be used in a request.
func (t *TopicPartition) validate() error {
	if t.Topic == "" && !t.hasID() {
		return fmt.Errorf("%w: topic has neither name nor id", ErrInvalidRequest)
	}
	if t.Partition < 0 {
		return fmt.Errorf("%w: topic %q has no partition %d", ErrInvalidRequest, t.label(), t.Partition)
	}
	return nil
}

// topicIndex groups the partitions of a request by topic, in order of first appearance, and maps
// the partitions of the response back to the request.
type topicIndex struct {
	topics []topicPartitions
	byID   map[[16]byte]int // index in topics
	byName map[string]int
	at     map[[2]int32]int // (index in topics, partition) to index in the caller's slice
}

type topicPartitions struct {
	TopicPartition       // Partition is not used
	indexes        []int // of the partitions in the caller's slice
}

// indexTopics validates n partitions and groups them by topic. Duplicates are an error.
func indexTopics(n int, get func(i int) *TopicPartition) (*topicIndex, error) {
	x := &topicIndex{byID: make(map[[16]byte]int), byName: make(map[string]int), at: make(map[[2]int32]int, n)}
	for i := range n {
		tp := get(i)
		if err := tp.validate(); err != nil {
			return nil, err
		}
		ti, ok := x.find(tp.Topic, tp.TopicID)
		if !ok {
			ti = len(x.topics)
			x.topics = append(x.topics, topicPartitions{})
		}
		x.topics[ti].learn(tp)
		if tp.hasID() {
			x.byID[tp.TopicID] = ti
		}
		if tp.Topic != "" {
			x.byName[tp.Topic] = ti
		}
		at := [2]int32{int32(ti), tp.Partition}
		if _, again := x.at[at]; again {
			return nil, fmt.Errorf("%w: duplicate topic %q partition %d", ErrInvalidRequest, tp.label(), tp.Partition)
		}
		x.at[at] = i
		x.topics[ti].indexes = append(x.topics[ti].indexes, i)
	}
	return x, nil
}

// learn fills in the topic's missing name or ID from tp.
func (t *topicPartitions) learn(tp *TopicPartition) {
	if t.Topic == "" {
		t.Topic = tp.Topic
	}
	if !t.hasID() {
		t.TopicID = tp.TopicID
	}
}

// find returns the index of a topic by ID, or else by name if the IDs do not conflict.
func (x *topicIndex) find(name string, id [16]byte) (int, bool) {
	if i, ok := x.byID[id]; ok && id != [16]byte{} {
		return i, true
	}
	i, ok := x.byName[name]
	if ok && name != "" && (id == [16]byte{} || !x.topics[i].hasID()) {
		return i, true
	}
	return 0, false
}

// index returns the index in the caller's slice of a partition in the response.
func (x *topicIndex) index(name string, id [16]byte, partition int32) (int, bool) {
	ti, ok := x.find(name, id)
	if !ok {
		return 0, false
	}
	i, ok := x.at[[2]int32{int32(ti), partition}]
	return i, ok
}

// millis32 clamps milliseconds to the protocol's non-negative int32 range.
func millis32(ms int64) int32 { return int32(min(max(ms, 0), 1<<31-1)) }
