package coordinator

import (
	"encoding/binary"
	"slices"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// version0 returns a value of version 0 with the given fields and no tagged fields.
func version0(fields func(e *eventloop.Encoder)) []byte {
	var e eventloop.Encoder
	e.Int16(0)
	fields(&e)
	e.Uvarint(0)
	return e
}

// shareGroupRecord is Kafka's ShareGroupMetadata (key 11).
type shareGroupRecord struct {
	group string
	value *groupValue // only epoch
}

func (r *shareGroupRecord) kv() KV {
	kv := KV{Key: groupKey(keyShareGroup, r.group)}
	if r.value != nil {
		kv.Value = version0(func(e *eventloop.Encoder) {
			e.Int32(r.value.epoch)
			e.Int64(0) // no metadata hash: the shareTopicRecords show what has changed
		})
	}
	return kv
}

func getShareGroupValue(d *eventloop.Decoder) *groupValue {
	getVersion0(d, "ShareGroupMetadataValue")
	v := &groupValue{epoch: d.Int32()}
	d.Int64()
	d.Tags(nil)
	return v
}

func (r *shareGroupRecord) apply(s *state) {
	if r.value != nil {
		s.shareGroup(r.group).epoch = r.value.epoch
	} else if g := s.shares[r.group]; g != nil {
		g.epoch = 0
		s.dropShare(g)
	}
}

// shareMemberRecord is Kafka's ShareGroupMemberMetadata (key 10).
type shareMemberRecord struct {
	group, member string
	value         *memberValue
}

func (r *shareMemberRecord) kv() KV {
	kv := KV{Key: memberKey(keyShareMember, r.group, r.member)}
	if v := r.value; v != nil {
		kv.Value = version0(func(e *eventloop.Encoder) {
			e.NullableCompact(v.rack)
			e.Compact(v.clientID)
			e.Compact(v.clientHost)
			e.Uvarint(len(v.topics) + 1)
			for _, t := range v.topics {
				e.Compact(t)
			}
		})
	}
	return kv
}

func getShareMemberValue(d *eventloop.Decoder) *memberValue {
	getVersion0(d, "ShareGroupMemberMetadataValue")
	v := &memberValue{rack: d.NullableCompact(), clientID: d.Compact(), clientHost: d.Compact()}
	for range d.Count(1) {
		v.topics = append(v.topics, d.Compact())
	}
	slices.Sort(v.topics)
	d.Tags(nil)
	return v
}

func (r *shareMemberRecord) apply(s *state) {
	if r.value != nil {
		s.shareMember(r.group, r.member).meta = r.value
	} else if g := s.shares[r.group]; g != nil && g.members[r.member] != nil {
		s.alarms.stop(&g.members[r.member].session)
		delete(g.members, r.member)
		s.dropShare(g)
	}
}

// shareCurrentRecord is Kafka's ShareGroupCurrentMemberAssignment (key 14).
type shareCurrentRecord struct {
	group, member string
	value         *currentValue
}

func (r *shareCurrentRecord) kv() KV {
	kv := KV{Key: memberKey(keyShareCurrent, r.group, r.member)}
	if v := r.value; v != nil {
		kv.Value = version0(func(e *eventloop.Encoder) {
			e.Int32(v.epoch)
			e.Int32(v.previous)
			e.Int8(0) // Kafka's number for a stable member
			putPartitionSet(e, v.assigned, nil)
		})
	}
	return kv
}

func getShareCurrentValue(d *eventloop.Decoder) *currentValue {
	getVersion0(d, "ShareGroupCurrentMemberAssignmentValue")
	v := &currentValue{epoch: d.Int32(), previous: d.Int32()}
	d.Int8()
	v.assigned = getPartitionSet(d, nil)
	d.Tags(nil)
	return v
}

func (r *shareCurrentRecord) apply(s *state) {
	if r.value != nil {
		s.shareMember(r.group, r.member).current = r.value
	} else if g := s.shares[r.group]; g != nil && g.members[r.member] != nil {
		g.members[r.member].current = &currentValue{} // the member's own tombstone follows
	}
}

// ChangesShareState reports whether a key of __consumer_offsets is that of a record which precedes or
// follows the creation, reset or deletion of share partitions.
func ChangesShareState(key []byte) bool {
	return len(key) >= 2 && binary.BigEndian.Uint16(key) == keyShareTopic
}

// shareEpochRecord is the last state epoch that the partition has issued (key 10000). It is never
// deleted, because partition leaders remember the epochs of deleted groups.
type shareEpochRecord struct{ epoch int64 }

func (r *shareEpochRecord) kv() KV {
	return KV{Key: groupKey(keyShareEpoch, ""), Value: version0(func(e *eventloop.Encoder) { e.Int64(r.epoch) })}
}

func getShareEpoch(d *eventloop.Decoder) int64 {
	getVersion0(d, "the share state epoch")
	epoch := d.Int64()
	d.Tags(nil)
	return epoch
}

func (r *shareEpochRecord) apply(s *state) { s.shareEpoch = r.epoch }

// shareTopicRecord is one topic of a share group (key 10001).
type shareTopicRecord struct {
	group string
	topic TopicID
	value *shareTopic
}

func (r *shareTopicRecord) kv() KV {
	kv := KV{Key: append(groupKey(keyShareTopic, r.group), r.topic[:]...)}
	if v := r.value; v != nil {
		kv.Value = version0(func(e *eventloop.Encoder) {
			e.Compact(v.name)
			e.Int64(v.epoch)
			if v.deleting {
				e.Int8(1)
			} else {
				e.Int8(0)
			}
			e.Int32(v.original)
			e.Uvarint(len(v.ready) + 1)
			for _, p := range v.ready {
				e.Int32(p)
			}
		})
	}
	return kv
}

func getShareTopic(d *eventloop.Decoder) *shareTopic {
	getVersion0(d, "a share group's topic")
	v := &shareTopic{name: d.Compact(), epoch: d.Int64(), deleting: d.Int8() != 0, original: d.Int32()}
	last := int32(-1)
	for range d.Count(4) {
		p := d.Int32()
		if p <= last {
			d.Fail("partition %d after %d", p, last)
		}
		v.ready, last = append(v.ready, p), p
	}
	d.Tags(nil)
	return v
}

func (r *shareTopicRecord) apply(s *state) {
	if r.value != nil {
		s.index.add(r.group, r.value.name)
	}
	if g := s.shares[r.group]; g != nil && g.topics[r.topic] != nil {
		s.index.remove(r.group, g.topics[r.topic].name)
	}
	if r.value != nil {
		s.shareGroup(r.group).topics[r.topic] = r.value
	} else if g := s.shares[r.group]; g != nil {
		delete(g.topics, r.topic)
		s.dropShare(g)
	}
}
