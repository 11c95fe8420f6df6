package coordinator

import (
	"slices"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// memberRecord is Kafka's ConsumerGroupMemberMetadata (key 5).
type memberRecord struct {
	group, member string
	value         *memberValue
}

// memberValue is a member's metadata. It is immutable.
type memberValue struct {
	instanceID, rack     string
	clientID, clientHost string
	topics               []string // ascending
	regex                string   // subscribes to further topics; may be empty
	rebalanceTimeoutMs   int32
	assignor             string
	// classic is nil for a KIP-848 member.
	classic *classicSupport
}

// classicSupport is the additional metadata of a classic member in a KIP-848 group. It is
// immutable.
type classicSupport struct {
	sessionTimeoutMs int32
	protocols        []JoinProtocol
}

// tagClassicMember is the tagged field ClassicMemberMetadata of
// ConsumerGroupMemberMetadataValue.
const tagClassicMember = 0

func (r *memberRecord) kv() KV {
	kv := KV{Key: memberKey(keyMember, r.group, r.member)}
	if v := r.value; v != nil {
		var e eventloop.Encoder
		e.Int16(0)
		e.NullableCompact(v.instanceID)
		e.NullableCompact(v.rack)
		e.Compact(v.clientID)
		e.Compact(v.clientHost)
		e.Uvarint(len(v.topics) + 1)
		for _, t := range v.topics {
			e.Compact(t)
		}
		e.NullableCompact(v.regex)
		e.Int32(v.rebalanceTimeoutMs)
		e.NullableCompact(v.assignor)
		if v.classic == nil {
			e.Uvarint(0)
		} else {
			field := v.classic.encode()
			e.Uvarint(1)
			e.Uvarint(tagClassicMember)
			e.Uvarint(len(field))
			e = append(e, field...)
		}
		kv.Value = e
	}
	return kv
}

// encode returns the tagged field. The struct is nullable, so the presence marker 1 comes first.
func (c *classicSupport) encode() []byte {
	var e eventloop.Encoder
	e.Int8(1)
	e.Int32(c.sessionTimeoutMs)
	e.Uvarint(len(c.protocols) + 1)
	for _, p := range c.protocols {
		e.Compact(p.Name)
		e.Compact(string(p.Metadata))
		e.Uvarint(0)
	}
	e.Uvarint(0)
	return e
}

func getMemberValue(d *eventloop.Decoder) *memberValue {
	getVersion0(d, "ConsumerGroupMemberMetadataValue")
	v := &memberValue{instanceID: d.NullableCompact(), rack: d.NullableCompact(), clientID: d.Compact(), clientHost: d.Compact()}
	for range d.Count(1) {
		v.topics = append(v.topics, d.Compact())
	}
	v.regex = d.NullableCompact()
	v.rebalanceTimeoutMs = d.Int32()
	v.assignor = d.NullableCompact()
	d.Tags(func(tag int, field *eventloop.Decoder) {
		if tag == tagClassicMember {
			v.classic = getClassicSupport(field)
		}
	})
	return v
}

func getClassicSupport(d *eventloop.Decoder) *classicSupport {
	// In a tagged field Kafka marks a null struct with 0; elsewhere it uses -1.
	if d.Int8() <= 0 {
		return nil
	}
	c := &classicSupport{sessionTimeoutMs: d.Int32()}
	for range d.Count(3) {
		c.protocols = append(c.protocols, JoinProtocol{d.Compact(), d.CompactBytes()})
		d.Tags(nil)
	}
	d.Tags(nil)
	if err := d.End(); err == nil && len(c.protocols) == 0 {
		d.Fail("classic member has no protocols")
	}
	return c
}

func (r *memberRecord) apply(s *state) {
	s.touch(r.group)
	if r.value != nil {
		m := s.member(r.group, r.member)
		s.index.subscribe(r.group, r.value)
		s.index.unsubscribe(r.group, m.meta)
		m.meta = r.value
		if r.value.instanceID != "" {
			s.groups[r.group].static[r.value.instanceID] = r.member
		}
		return
	}
	g := s.groups[r.group]
	if g == nil || g.members[r.member] == nil {
		return
	}
	m := g.members[r.member]
	m.release(g.owners)
	if g.static[m.meta.instanceID] == r.member {
		delete(g.static, m.meta.instanceID)
	}
	s.timers.remove(m)
	s.index.unsubscribe(r.group, m.meta)
	if node, _ := NodeOfMember(r.member); node != 0 || IsDialedMember(r.member) {
		s.index.remove(r.group, nodeKey(node))
	}
	delete(g.members, r.member)
	s.gone = append(s.gone, memberName{r.group, r.member})
	s.drop(g)
}

func sameMember(a, b *memberValue) bool {
	return a.instanceID == b.instanceID && a.rack == b.rack && a.clientID == b.clientID &&
		a.clientHost == b.clientHost && slices.Equal(a.topics, b.topics) && a.regex == b.regex &&
		a.rebalanceTimeoutMs == b.rebalanceTimeoutMs && a.assignor == b.assignor && a.classic.equal(b.classic)
}

func (c *classicSupport) equal(o *classicSupport) bool {
	if c == nil || o == nil {
		return c == o
	}
	return c.sessionTimeoutMs == o.sessionTimeoutMs && sameProtocols(c.protocols, o.protocols)
}
