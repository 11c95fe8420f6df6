package coordinator

import (
	"slices"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// currentRecord is Kafka's ConsumerGroupCurrentMemberAssignment (key 8).
type currentRecord struct {
	group, member string
	value         *currentValue
}

// currentValue is a member's current assignment and reconciliation state. It is immutable.
type currentValue struct {
	// epoch is the member epoch expected in heartbeats. previous is the epoch before it, which a
	// member sends if it missed the last response.
	epoch, previous int32
	state           MemberState
	// assigned are the partitions that the member may consume; revoking are those that it still
	// owns and must revoke. The sets are disjoint.
	assigned, revoking partitionSet
	// since holds the member epoch at which each partition was assigned, if that differs from
	// epoch.
	since map[topicPartition]int32
}

// after carries over the assignment epochs from the preceding value c, and returns v.
func (v *currentValue) after(c *currentValue) *currentValue {
	keep := func(tp topicPartition) {
		if c.assigned.has(tp.topic, tp.partition) {
			v.setSince(tp, c.sinceOf(tp))
		}
	}
	v.assigned.each(keep)
	v.revoking.each(keep)
	return v
}

func (v *currentValue) setSince(tp topicPartition, epoch int32) {
	if epoch == v.epoch {
		return
	}
	if v.since == nil {
		v.since = make(map[topicPartition]int32)
	}
	v.since[tp] = epoch
}

// sinceOf returns the member epoch at which an owned partition was assigned.
func (v *currentValue) sinceOf(tp topicPartition) int32 {
	if epoch, ok := v.since[tp]; ok {
		return epoch
	}
	return v.epoch
}

func (r *currentRecord) kv() KV {
	kv := KV{Key: memberKey(keyCurrentAssignment, r.group, r.member)}
	if v := r.value; v != nil {
		var e eventloop.Encoder
		e.Int16(0)
		e.Int32(v.epoch)
		e.Int32(v.previous)
		e.Int8(int8(v.state))
		putPartitionSet(&e, v.assigned, v)
		putPartitionSet(&e, v.revoking, v)
		e.Uvarint(0)
		kv.Value = e
	}
	return kv
}

func getCurrentValue(d *eventloop.Decoder) *currentValue {
	getVersion0(d, "ConsumerGroupCurrentMemberAssignmentValue")
	v := &currentValue{epoch: d.Int32(), previous: d.Int32()}
	state := d.Int8()
	v.assigned = getPartitionSet(d, v)
	v.revoking = getPartitionSet(d, v)
	d.Tags(nil)
	// Kafka numbers the states stable, unrevoked and unreleased from 0. leat numbers them from 1,
	// and released versions read nothing else. Both can be decoded, because exactly the unrevoked
	// members have partitions pending revocation.
	switch {
	case state < 0 || state > int8(MemberUnreleased):
		d.Fail("unknown member state %d", state)
	case len(v.revoking) > 0:
		v.state = MemberUnrevoked
	case state <= int8(MemberStable):
		v.state = MemberStable
	default:
		v.state = MemberUnreleased
	}
	return v
}

// tagAssignmentEpochs is the tagged field AssignmentEpochs of a topic in
// ConsumerGroupCurrentMemberAssignmentValue. It has one epoch per partition, in partition order. If
// it is absent or null, every epoch is the member epoch.
const tagAssignmentEpochs = 0

// putPartitionSet encodes s. of is the value that contains s, or nil for a target assignment.
func putPartitionSet(e *eventloop.Encoder, s partitionSet, of *currentValue) {
	e.Uvarint(len(s) + 1)
	for _, id := range s.ids() {
		e.UUID(id)
		e.Uvarint(len(s[id]) + 1)
		for _, p := range s[id] {
			e.Int32(p)
		}
		older := func(p int32) bool { return of.sinceOf(topicPartition{id, p}) != of.epoch }
		if of == nil || !slices.ContainsFunc(s[id], older) {
			e.Uvarint(0)
			continue
		}
		var field eventloop.Encoder
		field.Uvarint(len(s[id]) + 1)
		for _, p := range s[id] {
			field.Int32(of.sinceOf(topicPartition{id, p}))
		}
		e.Uvarint(1)
		e.Uvarint(tagAssignmentEpochs)
		e.Uvarint(len(field))
		*e = append(*e, field...)
	}
}

func getPartitionSet(d *eventloop.Decoder, of *currentValue) partitionSet {
	s := partitionSet{}
	for range d.Count(18) {
		id := d.UUID()
		n := d.Count(4)
		list := make([]int32, 0, n)
		for range n {
			p := d.Int32()
			if p < 0 {
				d.Fail("partition %d", p)
			}
			list = append(list, p)
		}
		d.Tags(func(tag int, field *eventloop.Decoder) {
			if tag != tagAssignmentEpochs || of == nil || field.Null(0) {
				return
			}
			if epochs := field.Count(4); epochs != len(list) {
				field.Fail("%d assignment epochs for %d partitions", epochs, len(list))
				return
			}
			for _, p := range list {
				of.setSince(topicPartition{id, p}, field.Int32())
			}
		})
		if d.Err() != nil {
			return s
		}
		s.add(id, list...)
	}
	return s
}

func (r *currentRecord) apply(s *state) {
	s.touch(r.group)
	if r.value == nil {
		// The member's own tombstone follows. Until then it owns no partitions.
		if g := s.groups[r.group]; g != nil && g.members[r.member] != nil {
			m := g.members[r.member]
			m.release(g.owners)
			m.current = &currentValue{state: MemberStable}
		}
		return
	}
	m := s.member(r.group, r.member)
	g := s.groups[r.group]
	m.release(g.owners)
	m.current = r.value
	m.hold(g.owners)
}
