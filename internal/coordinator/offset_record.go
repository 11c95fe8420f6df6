package coordinator

import (
	"github.com/leatlog/leat/internal/base"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// offsetRecord sets or (value nil) removes a committed offset. Keys 0 and 1.
type offsetRecord struct {
	group, topic string
	partition    int32
	value        *offsetValue
}

// offsetValue is a committed offset.
type offsetValue struct {
	offset      int64
	leaderEpoch int32 // -1: unknown
	metadata    string
	commitMs    int64   // when it was committed, Unix milliseconds
	topicID     TopicID // zero when unknown

	by    *committer // nil: not known, or of this process. Not durable.
	local bool       // committed by a caller in this process. Not durable.
	// at is the offset of the record. Of a committed one that this coordinator has appended itself it
	// may be less, but is above those of all pending ones that were there.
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
		e.Uvarint(1) // one tagged field
		e.Uvarint(0)
		e.Uvarint(16)
		e.UUID(v.topicID)
	}
	return KV{Key: k, Value: e}
}

func getOffsetValue(d *eventloop.Decoder) *offsetValue {
	v := &offsetValue{leaderEpoch: -1}
	version := d.Int16()
	if version < 0 || version > 4 {
		d.Fail("version %d of OffsetCommitValue is not known", version)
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
		d.Int64() // expire timestamp: offsets.retention.minutes decides instead
	}
	if version >= 4 {
		d.Tags(func(tag int, field *eventloop.Decoder) {
			if tag == 0 {
				v.topicID = field.UUID()
			}
		})
	}
	return v
}

func (r *offsetRecord) apply(s *state) {
	k := offsetKey{r.topic, r.partition}
	if r.value != nil {
		r.value.at = s.next
		s.group(r.group).offsets[k] = r.value
	} else if g := s.groups[r.group]; g != nil {
		delete(g.offsets, k) // the group stays, until it is deleted or expires
		s.dropPending(g, k)
	}
}

// of reports whether the offset was committed for the topic of that id. One
// without an id is of any topic of its name.
func (v *offsetValue) of(id TopicID) bool { return v.topicID == (TopicID{}) || v.topicID == id }
