package leatschema

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// fieldJSONBytes estimates the JSON of a field, apart from its name and any text.
const fieldJSONBytes = 8

// protobufFile is a compiled schema, and the types of all its files.
type protobufFile struct {
	file  protoreflect.FileDescriptor
	types *dynamicpb.Types
}

// decode is the decodeFunc of the file.
func (f *protobufFile) decode(payload []byte) (text []byte, err error) {
	// protojson panics for a schema that redefines a well-known type.
	defer func() {
		if v := recover(); v != nil {
			text, err = nil, fmt.Errorf("decoder panicked: %v", v)
		}
	}()
	descriptor, payload, err := f.message(payload)
	if err != nil {
		return nil, err
	}
	m := dynamicpb.NewMessage(descriptor)
	if err := (proto.UnmarshalOptions{Resolver: f.types, RecursionLimit: depthMax}).Unmarshal(payload, m); err != nil {
		return nil, err
	}
	if err := f.prepare(m); err != nil {
		return nil, err
	}
	if text, err = (protojson.MarshalOptions{Resolver: anyAsBytes{f.types}, UseProtoNames: true, EmitDefaultValues: true}).Marshal(m); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = json.Compact(&out, text) // protojson varies its spaces on purpose
	return out.Bytes(), err
}

// message parses the message indexes at the start of a payload: a count, and the path to a nested message, all as
// zigzag varints. A count of 0 stands for the first message.
func (f *protobufFile) message(payload []byte) (m protoreflect.MessageDescriptor, rest []byte, err error) {
	count, n := binary.Varint(payload)
	if n <= 0 || count < 0 {
		return nil, nil, errors.New("message indexes are malformed")
	}
	rest, messages := payload[n:], f.file.Messages()
	for range max(count, 1) {
		var index int64
		if count > 0 {
			if index, n = binary.Varint(rest); n <= 0 {
				return nil, nil, errors.New("message indexes are malformed")
			}
			rest = rest[n:]
		}
		if index < 0 || index >= int64(messages.Len()) {
			return nil, nil, fmt.Errorf("message index %d is not in the schema", index)
		}
		m = messages.Get(int(index))
		messages = m.Messages()
	}
	return m, rest, nil
}

// prepare rejects a message whose JSON would omit data or be too large, and wraps the content of each Any of an
// unknown type for anyAsBytes.
func (f *protobufFile) prepare(root protoreflect.Message) error {
	size := 0
	return protorange.Options{Resolver: f.types}.Range(root, func(at protopath.Values) error {
		m, ok := at.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}
		name, fields := m.Descriptor().FullName(), m.Descriptor().Fields()
		size += fieldJSONBytes
		for i := range fields.Len() {
			if field := fields.Get(i); !field.HasPresence() || m.Has(field) {
				size += len(field.Name()) + fieldJSONBytes
			}
		}
		switch {
		case len(at.Path) > 2*depthMax: // an element of a list or map takes two steps
			return errTooDeep
		case size > jsonBytesMax:
			return errTooLarge
		case len(m.GetUnknown()) > 0:
			return fmt.Errorf("%s has fields that are not in the schema", name)
		case name != "google.protobuf.Any":
			return nil
		}
		url, content := m.Get(fields.ByName("type_url")).String(), m.Get(fields.ByName("value")).Bytes()
		size += len(content) // each level of nested Anys is a copy
		if _, err := f.types.FindMessageByURL(url); err == nil || url == "" {
			return nil
		}
		wrapped, err := proto.Marshal(wrapperspb.Bytes(content))
		m.Set(fields.ByName("value"), protoreflect.ValueOfBytes(wrapped))
		return err
	}, nil)
}

// anyAsBytes resolves the unknown type of an Any to BytesValue.
type anyAsBytes struct{ *dynamicpb.Types }

// FindMessageByURL implements protoregistry.MessageTypeResolver.
func (t anyAsBytes) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	if known, err := t.Types.FindMessageByURL(url); err == nil {
		return known, nil
	}
	return new(wrapperspb.BytesValue).ProtoReflect().Type(), nil
}
