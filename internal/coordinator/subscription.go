package coordinator

import (
	"bytes"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// protocolTypeConsumer is the protocol type of consumers, the only type whose metadata and
// assignments the coordinator can decode.
const protocolTypeConsumer = "consumer"

// subscribedTopics returns the topics of a ConsumerProtocolSubscription in ascending order, and
// whether metadata could be decoded.
//
//	version int16, topics array of string, further fields that are ignored here
func subscribedTopics(metadata []byte) ([]string, bool) {
	d := eventloop.NewDecoder(metadata)
	_, topics := getSubscription(d)
	return topics, d.Err() == nil
}

func getSubscription(d *eventloop.Decoder) (version int16, topics []string) {
	version = getVersion(d)
	for range d.Count32(2) {
		topics = append(topics, d.Text())
	}
	slices.Sort(topics)
	return version, slices.Compact(topics)
}

// consumerSubscription is a ConsumerProtocolSubscription.
//
//	version int16, topics array of string, user data bytes?
//	1: owned partitions array of (topic string, partitions array of int32)
//	2: generation int32
//	3: rack string?
//	fields of later versions are ignored
type consumerSubscription struct {
	version int16
	topics  []string          // ascending
	owned   []TopicPartitions // empty in version 0, whose members revoke everything before joining
	rack    string
}

// readSubscription decodes a consumer's subscription and reports whether it is valid.
func readSubscription(metadata []byte) (s consumerSubscription, ok bool) {
	d := eventloop.NewDecoder(metadata)
	s.version, s.topics = getSubscription(d)
	if n := d.Int32(); n >= 0 { // -1 is null
		d.Skip(int(n))
	}
	if s.version >= 1 {
		s.owned = getTopicPartitions(d)
	}
	if s.version >= 2 {
		d.Int32()
	}
	if s.version >= 3 {
		s.rack = d.NullableText()
	}
	return s, d.Err() == nil
}

func getTopicPartitions(d *eventloop.Decoder) (out []TopicPartitions) {
	for range d.Count32(6) {
		tp := TopicPartitions{Topic: d.Text()}
		for range d.Count32(4) {
			tp.Partitions = append(tp.Partitions, d.Int32())
		}
		slices.Sort(tp.Partitions)
		out = append(out, tp)
	}
	return out
}

// writeAssignment encodes list as a ConsumerProtocolAssignment.
//
//	version int16, array of (topic string, partitions array of int32), user data bytes?
func writeAssignment(version int16, list []TopicPartitions) []byte {
	var e eventloop.Encoder
	e.Int16(min(version, consumerProtocolVersion))
	e.Int32(int32(len(list)))
	for _, tp := range list {
		e.Text(tp.Topic)
		e.Int32(int32(len(tp.Partitions)))
		for _, p := range tp.Partitions {
			e.Int32(p)
		}
	}
	e.Int32(-1)
	return e
}

// consumerProtocolVersion is the highest consumer protocol version that the coordinator writes.
const consumerProtocolVersion = 3

// assignedPartitions returns the partitions of a ConsumerProtocolAssignment, ordered by topic, or
// nil if it cannot be decoded.
//
//	version int16, array of (topic string, partitions array of int32), further fields
//	that are ignored here
func assignedPartitions(assignment []byte, id func(topic string) TopicID) []TopicPartitions {
	d := eventloop.NewDecoder(assignment)
	getVersion(d)
	out := getTopicPartitions(d)
	if d.Err() != nil {
		return nil
	}
	for i := range out {
		out[i].ID = id(out[i].Topic)
	}
	slices.SortStableFunc(out, func(a, b TopicPartitions) int { return strings.Compare(a.Topic, b.Topic) })
	return out
}

// readableAssignment reports whether assignment is empty or a valid ConsumerProtocolAssignment.
func readableAssignment(assignment []byte) bool {
	if len(assignment) == 0 {
		return true
	}
	d := eventloop.NewDecoder(assignment)
	getVersion(d)
	getTopicPartitions(d)
	return d.Err() == nil
}

// getVersion reads a consumer protocol version. Newer versions are accepted, since they only add
// fields.
func getVersion(d *eventloop.Decoder) int16 {
	v := d.Int16()
	if d.Err() == nil && v < 0 {
		d.Fail("version %d", v)
	}
	return v
}

// sameSubscription reports whether a restarted static member's subscription is unchanged. For
// consumers it compares only the topics, ignoring owned partitions and a sticky assignor's user
// data. For other protocol types it compares the bytes.
func sameSubscription(protocolType string, before, after []byte) bool {
	if protocolType == protocolTypeConsumer {
		if a, ok := subscribedTopics(before); ok {
			b, ok := subscribedTopics(after)
			return ok && slices.Equal(a, b)
		}
	}
	return bytes.Equal(before, after)
}
