package coordinator

import "github.com/leatlog/leat/internal/coordinator/eventloop"

// groupRecord is Kafka's ConsumerGroupMetadata (key 3).
type groupRecord struct {
	group string
	value *groupValue
}

type groupValue struct {
	epoch int32
	// hash covers the subscribed topics as of this epoch, so that a new coordinator can detect
	// changes.
	hash int64
	// emptyMs is when the last member left, in Unix milliseconds, or 0 if the group has members.
	emptyMs int64
}

// tagEmptySince is a leat-specific tagged field in ConsumerGroupMetadataValue. Kafka skips unknown
// tags.
const tagEmptySince = 10_000

func (r *groupRecord) kv() KV {
	kv := KV{Key: groupKey(keyConsumerGroup, r.group)}
	if v := r.value; v != nil {
		var e eventloop.Encoder
		e.Int16(0)
		e.Int32(v.epoch)
		n := 0
		if v.hash != 0 {
			n++
		}
		if v.emptyMs != 0 {
			n++
		}
		e.Uvarint(n)
		if v.hash != 0 {
			e.Tag64(0, v.hash)
		}
		if v.emptyMs != 0 {
			e.Tag64(tagEmptySince, v.emptyMs)
		}
		kv.Value = e
	}
	return kv
}

func getGroupValue(d *eventloop.Decoder) *groupValue {
	getVersion0(d, "ConsumerGroupMetadataValue")
	v := &groupValue{epoch: d.Int32()}
	d.Tags(func(tag int, field *eventloop.Decoder) {
		switch tag {
		case 0:
			v.hash = field.Int64()
		case tagEmptySince:
			v.emptyMs = field.Int64()
		}
	})
	return v
}

func (r *groupRecord) apply(s *state) {
	if r.value != nil {
		s.group(r.group).meta = r.value
	} else if g := s.groups[r.group]; g != nil {
		g.meta = nil
		s.drop(g)
	}
	s.touch(r.group)
}
