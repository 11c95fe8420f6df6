package leatschema

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// message parses the message indexes at the start of a payload: a count, and the path to a nested message, all as
// zigzag varints. A count of 0 stands for the first message.
func (f *protobufFile) message(payload []byte) (m protoreflect.MessageDescriptor, rest []byte, err error) {
	count, n := binary.Varint(payload)
	if n <= 0 || count < 0 {
		return nil, nil, errors.New("message indexes are malformed")
	}
	rest, messages := payload[n:], f.indexed
	for range max(count, 1) {
		var index int64
		if count > 0 {
			if index, n = binary.Varint(rest); n <= 0 {
				return nil, nil, errors.New("message indexes are malformed")
			}
			rest = rest[n:]
		}
		if m, err = messageAt(messages, index); err != nil {
			return nil, nil, err
		}
		messages = m.Messages()
	}
	t, err := f.types.FindMessageByName(m.FullName())
	if err != nil {
		return nil, nil, fmt.Errorf("message %s is not in the schema's text", m.FullName())
	}
	return t.Descriptor(), rest, nil
}

// messageAt never returns a map's entry, which no serializer writes by itself. An index that leads to one has counted
// the messages in another way, so it is usable only if there is no choice.
func messageAt(messages protoreflect.MessageDescriptors, index int64) (protoreflect.MessageDescriptor, error) {
	if index < 0 || index >= int64(messages.Len()) {
		return nil, fmt.Errorf("message index %d is not in the schema", index)
	}
	if m := messages.Get(int(index)); !m.IsMapEntry() {
		return m, nil
	}
	var declared []protoreflect.MessageDescriptor
	for i := range messages.Len() {
		if m := messages.Get(i); !m.IsMapEntry() {
			declared = append(declared, m)
		}
	}
	if len(declared) != 1 {
		return nil, fmt.Errorf("message index %d is that of a map's entry", index)
	}
	return declared[0], nil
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
