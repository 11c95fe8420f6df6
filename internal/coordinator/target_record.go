package coordinator

import "github.com/leatlog/leat/internal/coordinator/eventloop"

// targetRecord is Kafka's ConsumerGroupTargetAssignmentMetadata (key 6).
type targetRecord struct {
	group string
	value *targetValue
}

type targetValue struct{ epoch int32 }

func (r *targetRecord) kv() KV {
	kv := KV{Key: groupKey(keyTarget, r.group)}
	if r.value != nil {
		var e eventloop.Encoder
		e.Int16(0)
		e.Int32(r.value.epoch)
		e.Uvarint(0)
		kv.Value = e
	}
	return kv
}

func getTargetValue(d *eventloop.Decoder) *targetValue {
	getVersion0(d, "ConsumerGroupTargetAssignmentMetadataValue")
	v := &targetValue{epoch: d.Int32()}
	d.Tags(nil)
	return v
}

func (r *targetRecord) apply(s *state) {
	if r.value != nil {
		s.group(r.group).assignmentEpoch = r.value.epoch
	} else if g := s.groups[r.group]; g != nil {
		g.assignmentEpoch = 0
		s.drop(g)
	}
	s.touch(r.group)
}

// targetMemberRecord is Kafka's ConsumerGroupTargetAssignmentMember (key 7).
type targetMemberRecord struct {
	group, member string
	value         partitionSet // nil for a tombstone
}

func (r *targetMemberRecord) kv() KV {
	kv := KV{Key: memberKey(keyTargetMember, r.group, r.member)}
	if r.value != nil {
		var e eventloop.Encoder
		e.Int16(0)
		putPartitionSet(&e, r.value, nil)
		e.Uvarint(0)
		kv.Value = e
	}
	return kv
}

func getTargetMemberValue(d *eventloop.Decoder) partitionSet {
	getVersion0(d, "ConsumerGroupTargetAssignmentMemberValue")
	v := getPartitionSet(d, nil)
	d.Tags(nil)
	return v
}

func (r *targetMemberRecord) apply(s *state) {
	if r.value != nil {
		s.group(r.group).target[r.member] = r.value
	} else if g := s.groups[r.group]; g != nil {
		delete(g.target, r.member)
		s.drop(g)
	}
	s.touch(r.group)
}
