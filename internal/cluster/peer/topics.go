package peer

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// PartitionRef refers to a partition by topic name, topic ID or both. If both are set, the ID takes
// precedence. The name is then used in errors, and with peers that do not support topic IDs.
type PartitionRef struct {
	Topic     string
	TopicID   [16]byte // zero if unknown
	Partition int32
}

// byName returns references to partitions whose topic IDs are unknown.
func byName(list []base.TopicPartition) []PartitionRef {
	refs := make([]PartitionRef, len(list))
	for i, tp := range list {
		refs[i] = PartitionRef{Topic: tp.Topic, Partition: tp.Partition}
	}
	return refs
}

// ref lets indexTopics accept any type that embeds a PartitionRef.
func (t PartitionRef) ref() PartitionRef { return t }

func (t *PartitionRef) hasID() bool { return t.TopicID != [16]byte{} }

// label returns the topic's name for use in errors, or else its ID.
func (t *PartitionRef) label() string {
	if t.Topic == "" && t.hasID() {
		return hex.EncodeToString(t.TopicID[:])
	}
	return t.Topic
}

// validate checks that t can be used in a request.
func (t *PartitionRef) validate() error {
	if t.Topic == "" && !t.hasID() {
		return fmt.Errorf("%w: topic has neither name nor id", ErrInvalidRequest)
	}
	if t.Partition < 0 {
		return fmt.Errorf("%w: topic %q has no partition %d", ErrInvalidRequest, t.label(), t.Partition)
	}
	return nil
}

// topicIndex groups the partitions of a request by topic, in order of first appearance. It maps the
// partitions of the response back to the request, and checks that the response covers each of them
// exactly once, and no others.
type topicIndex struct {
	from      responseErrors
	requested []PartitionRef
	topics    []topicPartitions
	byID      map[[16]byte]int // index in topics
	byName    map[string]int
	pending   map[[2]int32]int // (index in topics, partition) to index in requested, until matched
	errs      []error          // the *Error or nil of each matched partition, parallel to requested
	mismatch  error            // the first entry of the response that matched nothing
}

type topicPartitions struct {
	PartitionRef // Partition is not used
	numbers      []int32
	indexes      []int // in topicIndex.requested, parallel to numbers
}

// indexTopics validates the partitions of a request and groups them by topic. Duplicates are an
// error, as is a topic without a name if the API has no topic IDs.
func indexTopics[T interface{ ref() PartitionRef }](node base.NodeID, api kmsg.Key, list []T) (*topicIndex, error) {
	x := &topicIndex{from: responseErrors{node, api}, requested: make([]PartitionRef, len(list)), errs: make([]error, len(list)),
		byID: make(map[[16]byte]int), byName: make(map[string]int), pending: make(map[[2]int32]int, len(list))}
	for i := range list {
		tp := &x.requested[i]
		*tp = list[i].ref()
		if err := tp.validate(); err != nil {
			return nil, err
		}
		ti, ok := x.find(tp.Topic, tp.TopicID)
		if !ok {
			ti = len(x.topics)
			x.topics = append(x.topics, topicPartitions{})
		}
		t := &x.topics[ti]
		t.Topic, t.TopicID = cmp.Or(t.Topic, tp.Topic), cmp.Or(t.TopicID, tp.TopicID)
		if tp.hasID() {
			x.byID[tp.TopicID] = ti
		}
		if tp.Topic != "" {
			x.byName[tp.Topic] = ti
		}
		at := [2]int32{int32(ti), tp.Partition}
		if _, again := x.pending[at]; again {
			return nil, fmt.Errorf("%w: duplicate topic %q partition %d", ErrInvalidRequest, tp.label(), tp.Partition)
		}
		x.pending[at] = i
		t.numbers, t.indexes = append(t.numbers, tp.Partition), append(t.indexes, i)
	}
	for _, t := range x.topics {
		if t.Topic == "" && findAPI(int16(api)).named == 0 {
			return nil, fmt.Errorf("%w: topic %x needs a name because the API does not support topic ids", ErrInvalidRequest, t.TopicID)
		}
	}
	return x, nil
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

// match records the error code of a partition in the response, and returns the partition's index in
// the request, or -1.
func (x *topicIndex) match(name string, id [16]byte, partition int32, code int16) int {
	ti, known := x.find(name, id)
	at := [2]int32{int32(ti), partition}
	i, pending := x.pending[at]
	if !known || !pending {
		if x.mismatch == nil {
			x.mismatch = fmt.Errorf("%w: response from node %d to %s has an unexpected or duplicate entry: topic %q %x partition %d",
				ErrMalformed, x.from.node, x.from.api.Name(), name, id, partition)
		}
		return -1
	}
	delete(x.pending, at)
	x.errs[i] = x.from.partition(&x.requested[i], code, nil, -1, -1)
	return i
}

// matched returns results, or an error if the response did not match the request.
func matched[R any](x *topicIndex, results []R) ([]R, error) {
	if x.mismatch != nil {
		return nil, x.mismatch
	}
	if len(x.pending) > 0 {
		return nil, x.from.missingPartition(&x.requested[slices.Min(slices.Collect(maps.Values(x.pending)))])
	}
	return results, nil
}

// millis32 clamps milliseconds to the protocol's non-negative int32 range.
func millis32(ms int64) int32 { return int32(min(max(ms, 0), 1<<31-1)) }
