package coordinator

import "github.com/leatlog/leat/internal/coordinator/eventloop"

// classicRecord is Kafka's GroupMetadata (key 2): a classic group's state when it last became
// stable or empty.
type classicRecord struct {
	group string
	value *classicValue
}

// classicValue is immutable.
type classicValue struct {
	protocolType string
	generation   int32
	protocol     string // empty if the group has no members
	leader       string
	// stateMs is when the group entered this state, in Unix milliseconds, or -1 if unknown.
	stateMs int64
	members []classicMemberValue
}

type classicMemberValue struct {
	id, instanceID       string
	clientID, clientHost string
	rebalanceTimeoutMs   int32
	sessionTimeoutMs     int32
	// subscription is the member's metadata for the selected protocol.
	subscription, assignment []byte
}

// bytes returns the approximate encoded size of the value.
func (v *classicValue) bytes() int {
	n := 0
	for i := range v.members {
		m := &v.members[i]
		n += len(m.id) + len(m.instanceID) + len(m.clientID) + len(m.clientHost) + len(m.subscription) + len(m.assignment) + 32
	}
	return n
}

func (r *classicRecord) kv() KV {
	kv := KV{Key: groupKey(keyGroupMetadata, r.group)}
	if v := r.value; v != nil {
		var e eventloop.Encoder
		e.Int16(3)
		e.Text(v.protocolType)
		e.Int32(v.generation)
		e.NullableText(v.protocol)
		e.NullableText(v.leader)
		e.Int64(v.stateMs)
		e.Int32(int32(len(v.members)))
		for i := range v.members {
			m := &v.members[i]
			e.Text(m.id)
			e.NullableText(m.instanceID)
			e.Text(m.clientID)
			e.Text(m.clientHost)
			e.Int32(m.rebalanceTimeoutMs)
			e.Int32(m.sessionTimeoutMs)
			e.Bytes(m.subscription)
			e.Bytes(m.assignment)
		}
		kv.Value = e
	}
	return kv
}

func getClassicValue(d *eventloop.Decoder) *classicValue {
	v := &classicValue{stateMs: -1}
	version := d.Int16()
	if version < 0 || version > 4 {
		d.Fail("unknown version %d of GroupMetadataValue", version)
		return v
	}
	// Version 4 is flexible: it uses compact types and tagged fields.
	str, null, bytes, end := d.Text, d.NullableText, d.Bytes, func() {}
	count := d.Count32
	if version >= 4 {
		str, null, bytes, end = d.Compact, d.NullableCompact, d.CompactBytes, func() { d.Tags(nil) }
		count = d.Count
	}
	v.protocolType = str()
	v.generation = d.Int32()
	v.protocol = null()
	v.leader = null()
	if version >= 2 {
		v.stateMs = d.Int64()
	}
	for range count(minClassicMemberBytes) {
		m := classicMemberValue{id: str()}
		if version >= 3 {
			m.instanceID = null()
		}
		m.clientID, m.clientHost = str(), str()
		if version >= 1 {
			m.rebalanceTimeoutMs = d.Int32()
		}
		m.sessionTimeoutMs = d.Int32()
		if version == 0 {
			m.rebalanceTimeoutMs = m.sessionTimeoutMs
		}
		m.subscription, m.assignment = bytes(), bytes()
		end()
		if d.Err() != nil {
			return v
		}
		v.members = append(v.members, m)
	}
	end()
	return v
}

// minClassicMemberBytes is the minimum encoded size of a member in the most compact version: three
// empty strings, a null, two integers, two empty arrays and the tags.
const minClassicMemberBytes = 3 + 1 + 8 + 2 + 1

func (r *classicRecord) apply(s *state) {
	if r.value != nil {
		s.group(r.group).classicGroup().value = r.value
	} else if g := s.groups[r.group]; g != nil && g.classic != nil {
		g.classic.value = nil
		s.dropClassic(g)
	}
}
