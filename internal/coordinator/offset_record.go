package coordinator

import (
	"github.com/leatlog/leat/internal/base"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// offsetRecord sets a committed offset, or deletes it if value is nil (keys 0 and 1).
type offsetRecord struct {
	group, topic string
	partition    int32
	value        *offsetValue
}

// offsetValue is a committed offset.
type offsetValue struct {
	offset      int64
	leaderEpoch int32 // -1 if unknown
	metadata    string
	commitMs    int64        // commit time in Unix milliseconds
	topicID     TopicID      // zero if unknown
	source      offsetSource // stored only with a topic id, which every commit has
	// firstPartitions is the topic's partition count at the group's first commit for it, or 0 if that is unknown. It is
	// stored like source.
	firstPartitions int32

	by    *committer  // nil if unknown or in-process. Not durable.
	local bool        // committed by an in-process caller. Not durable.
	order commitOrder // not durable
	// at is the record's offset in the group partition. For a non-transactional commit that this
	// coordinator appended, it may be lower than the real offset, but it is above those of all
	// offsets pending at the time.
	at base.Offset
}

func (r *offsetRecord) kv() KV {
	var k eventloop.Encoder
	k.Int16(keyOffsetCommit)
	k.Text(r.group)
	k.Text(r.topic)
	k.Int32(r.partition)
	if r.value == nil {
		return KV{Key: k}
	}
	v, e := r.value, eventloop.Encoder{}
	if v.topicID == (TopicID{}) {
		e.Int16(3)
		e.Int64(v.offset)
		e.Int32(v.leaderEpoch)
		e.Text(v.metadata)
		e.Int64(v.commitMs)
	} else {
		e.Int16(4)
		e.Int64(v.offset)
		e.Int32(v.leaderEpoch)
		e.Compact(v.metadata)
		e.Int64(v.commitMs)
		tags := 1
		if v.source != sourceUnknown {
			tags++
		}
		if v.firstPartitions > 0 {
			tags++
		}
		e.Uvarint(tags)
		e.Uvarint(0)
		e.Uvarint(16)
		e.UUID(v.topicID)
		if v.source != sourceUnknown {
			e.Tag16(tagOffsetSource, int16(v.source))
		}
		if v.firstPartitions > 0 {
			e.Uvarint(tagFirstPartitions)
			e.Uvarint(4)
			e.Int32(v.firstPartitions)
		}
	}
	return KV{Key: k, Value: e}
}

func getOffsetValue(d *eventloop.Decoder) *offsetValue {
	v := &offsetValue{leaderEpoch: -1}
	version := d.Int16()
	if version < 0 || version > 4 {
		d.Fail("unknown version %d of OffsetCommitValue", version)
		return v
	}
	v.offset = d.Int64()
	if version >= 3 {
		v.leaderEpoch = d.Int32()
	}
	if version >= 4 {
		v.metadata = d.Compact()
	} else {
		v.metadata = d.Text()
	}
	v.commitMs = d.Int64()
	if version == 1 {
		d.Int64() // expire timestamp; offsets.retention.minutes applies instead
	}
	if version >= 4 {
		d.Tags(func(tag int, field *eventloop.Decoder) {
			switch tag {
			case 0:
				v.topicID = field.UUID()
			case tagOffsetSource:
				v.source = offsetSource(field.Int16())
			case tagFirstPartitions:
				v.firstPartitions = field.Int32()
			}
		})
	}
	return v
}

func (r *offsetRecord) apply(s *state) {
	k := base.TopicPartition{Topic: r.topic, Partition: r.partition}
	if r.value != nil {
		r.value.at = s.next
		s.setOffset(s.group(r.group), k, r.value)
	} else if g := s.groups[r.group]; g != nil {
		if g.offsets[k] != nil {
			delete(g.offsets, k) // the group remains until it is deleted or expires
			s.index.remove(g.id, k.Topic)
		}
		s.dropPending(g, k)
	}
}

// setOffset sets a committed offset.
func (s *state) setOffset(g *group, k base.TopicPartition, v *offsetValue) {
	before := len(g.offsets)
	g.offsets[k] = v
	if !g.announced {
		g.announced, s.gone = true, append(s.gone, memberName{g.id, OffsetsWatcher})
	}
	if len(g.offsets) > before {
		s.index.add(g.id, k.Topic)
	}
}

// of reports whether the offset was committed for the topic with the given id. An offset without a
// topic id matches any topic of the same name.
func (v *offsetValue) of(id TopicID) bool { return v.topicID == (TopicID{}) || v.topicID == id }
