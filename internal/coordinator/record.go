package coordinator

import (
	"fmt"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// Key versions, which identify the record type.
const (
	keyOffsetCommitV0    = 0
	keyOffsetCommit      = 1
	keyGroupMetadata     = 2 // classic groups
	keyConsumerGroup     = 3
	keyMember            = 5
	keyTarget            = 6
	keyTargetMember      = 7
	keyCurrentAssignment = 8
	keyShareMember       = 10
	keyShareGroup        = 11
	keyShareCurrent      = 14
	keyShareEpoch        = 10_000 // specific to leat
	keyShareTopic        = 10_001 // specific to leat
)

// maxStringBytes is the maximum length of a string in Kafka's formats.
const maxStringBytes = eventloop.MaxTextBytes

// record is a typed record. Request handlers create records, and apply changes the state, both when
// a record is emitted and on replay.
type record interface {
	// kv encodes the record; a tombstone has a nil value.
	kv() KV
	// apply changes the state. It reads no clock and cannot fail.
	apply(s *state)
}

// getVersion0 reads a value's version, which must be 0.
func getVersion0(d *eventloop.Decoder, name string) {
	if v := d.Int16(); d.Err() == nil && v != 0 {
		d.Fail("unknown version %d of %s", v, name)
	}
}

func groupKey(version int16, group string) []byte {
	var e eventloop.Encoder
	e.Int16(version)
	e.Text(group)
	return e
}

func memberKey(version int16, group, member string) []byte {
	e := eventloop.Encoder(groupKey(version, group))
	e.Text(member)
	return e
}

// decodeRecord decodes a record of a group partition. It returns nil and no error for an unknown or
// unused key version, and a *CorruptError if decoding fails. It does not retain key or value.
func decodeRecord(key, value []byte) (record, error) {
	corrupt := func(what string, err error) error {
		return &CorruptError{Key: append([]byte(nil), clip(key, 256)...), Detail: fmt.Sprintf("%s: %v", what, err)}
	}
	k := eventloop.NewDecoder(key)
	version := k.Int16()
	if k.Err() != nil {
		return nil, corrupt("key", k.Err())
	}
	group := k.Text()
	v := eventloop.NewDecoder(value)
	var r record
	switch version {
	case keyOffsetCommitV0, keyOffsetCommit:
		r = &offsetRecord{group: group, topic: k.Text(), partition: k.Int32(), value: unlessNil(value, v, getOffsetValue)}
	case keyGroupMetadata:
		r = &classicRecord{group: group, value: unlessNil(value, v, getClassicValue)}
	case keyConsumerGroup:
		r = &groupRecord{group: group, value: unlessNil(value, v, getGroupValue)}
	case keyMember:
		r = &memberRecord{group: group, member: k.Text(), value: unlessNil(value, v, getMemberValue)}
	case keyTarget:
		r = &targetRecord{group: group, value: unlessNil(value, v, getTargetValue)}
	case keyTargetMember:
		r = &targetMemberRecord{group: group, member: k.Text(), value: unlessNil(value, v, getTargetMemberValue)}
	case keyCurrentAssignment:
		r = &currentRecord{group: group, member: k.Text(), value: unlessNil(value, v, getCurrentValue)}
	case keyShareMember:
		r = &shareMemberRecord{group: group, member: k.Text(), value: unlessNil(value, v, getShareMemberValue)}
	case keyShareGroup:
		r = &shareGroupRecord{group: group, value: unlessNil(value, v, getShareGroupValue)}
	case keyShareCurrent:
		r = &shareCurrentRecord{group: group, member: k.Text(), value: unlessNil(value, v, getShareCurrentValue)}
	case keyShareEpoch:
		r = &shareEpochRecord{getShareEpoch(v)}
	case keyShareTopic:
		r = &shareTopicRecord{group: group, topic: k.UUID(), value: unlessNil(value, v, getShareTopic)}
	default:
		return nil, nil
	}
	if err := k.End(); err != nil {
		return nil, corrupt("key", err)
	}
	if err := v.End(); err != nil {
		return nil, corrupt("value", err)
	}
	return r, nil
}

// unlessNil decodes a value, or returns the zero value for a tombstone.
func unlessNil[T any](value []byte, v *eventloop.Decoder, decode func(*eventloop.Decoder) T) (decoded T) {
	if value != nil {
		decoded = decode(v)
	}
	return decoded
}
