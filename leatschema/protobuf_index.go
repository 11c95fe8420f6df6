package leatschema

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// message parses the message indexes at the start of a payload: a count, and the path to a nested message, all as
// zigzag varints. A count of 0 stands for the first message. guessed reports that the path may mean another message.
func (f *protobufFile) message(payload []byte) (m protoreflect.MessageDescriptor, rest []byte, guessed bool, err error) {
	count, n := binary.Varint(payload)
	if n <= 0 || count < 0 {
		return nil, nil, false, errors.New("message indexes are malformed")
	}
	rest, messages := payload[n:], f.indexed
	for range max(count, 1) {
		var index int64
		if count > 0 {
			index, n = binary.Varint(rest)
			if n <= 0 {
				return nil, nil, false, errors.New("message indexes are malformed")
			}
			rest = rest[n:]
		}
		var ambiguous bool
		m, ambiguous, err = messageAt(messages, index)
		if err != nil {
			return nil, nil, false, err
		}
		messages, guessed = m.Messages(), guessed || ambiguous && !f.ordered
	}
	t, err := f.types.FindMessageByName(m.FullName())
	if err != nil {
		return nil, nil, false, fmt.Errorf("message %s is not in the schema's text", m.FullName())
	}
	return t.Descriptor(), rest, guessed, nil
}

// messageAt never returns a map's entry, which no serializer writes by itself. ambiguous reports that the index would lead
// to a sibling if the producer had the entries in other places, or did not count them.
func messageAt(messages protoreflect.MessageDescriptors, index int64) (m protoreflect.MessageDescriptor, ambiguous bool, err error) {
	if index < 0 || index >= int64(messages.Len()) {
		return nil, false, fmt.Errorf("message index %d is not in the schema", index)
	}
	var declared []protoreflect.MessageDescriptor
	for i := range messages.Len() {
		if m := messages.Get(i); !m.IsMapEntry() {
			declared = append(declared, m)
		}
	}
	at, entries := int(index), messages.Len()-len(declared)
	if candidates := declared[max(at-entries, 0):min(at+1, len(declared))]; len(candidates) == 1 {
		return candidates[0], false, nil
	}
	m = messages.Get(at)
	if m.IsMapEntry() {
		return nil, false, fmt.Errorf("message index %d is that of a map's entry", index)
	}
	return m, true, nil
}

// indexesDependOnMaps reports whether a message has both a map and a nested message. Indexes count the entries of maps,
// in the order of the producer's source, which the text that a registry prints does not keep.
func indexesDependOnMaps(messages protoreflect.MessageDescriptors) bool {
	entries := 0
	for i := range messages.Len() {
		if m := messages.Get(i); m.IsMapEntry() {
			entries++
		} else if indexesDependOnMaps(m.Messages()) {
			return true
		}
	}
	return entries > 0 && entries < messages.Len()
}
