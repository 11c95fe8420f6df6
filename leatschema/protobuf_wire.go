package leatschema

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

var errWireFormat = errors.New("invalid wire-format data")

// wireValue is one occurrence of a field. The zero value is the default of any field without presence.
type wireValue struct {
	number protowire.Number
	kind   protowire.Type
	bits   uint64 // of a varint or a fixed-size value
	bytes  []byte // of a length-delimited value or a group; aliases the payload
}

// wireMessage is one level of a message. Its nested messages are still bytes, so a fault in one does not affect the others.
type wireMessage struct {
	values     map[protowire.Number][]wireValue // in the payload's order, and unpacked
	extensions []protoreflect.FieldDescriptor   // that have values
	unknown    []wireValue                      // are not in the schema, or do not fit their field
}

// last returns the value of a singular scalar.
func last(values []wireValue) wireValue {
	if len(values) == 0 {
		return wireValue{}
	}
	return values[len(values)-1]
}

// parse merges the occurrences of a message, as Protobuf's parsers do.
func (f *protobufFile) parse(d protoreflect.MessageDescriptor, parts []wireValue) (wireMessage, error) {
	m := wireMessage{values: make(map[protowire.Number][]wireValue)}
	chosen := make(map[int]protowire.Number) // by the index of a oneof
	for _, part := range parts {
		for b := part.bytes; len(b) > 0; {
			number, kind, n := protowire.ConsumeTag(b)
			if n < 0 || number > protowire.MaxValidNumber {
				return m, errWireFormat
			}
			v, size := consume(number, kind, b[n:])
			if size < 0 {
				return m, errWireFormat
			}
			b = b[n+size:]
			field := f.field(d, number)
			before := m.values[number]
			after, ok := f.add(before, field, v)
			if !ok {
				m.unknown = append(m.unknown, v)
				continue
			}
			if oneof := field.ContainingOneof(); oneof != nil {
				delete(m.values, chosen[oneof.Index()])
				chosen[oneof.Index()] = number
			} else if field.IsExtension() && len(before) == 0 && len(after) > 0 {
				m.extensions = append(m.extensions, field)
			}
			m.values[number] = after
		}
	}
	return m, nil
}

// field returns the field or extension with a number, or nil.
func (f *protobufFile) field(d protoreflect.MessageDescriptor, number protowire.Number) protoreflect.FieldDescriptor {
	if field := d.Fields().ByNumber(number); field != nil || !d.ExtensionRanges().Has(number) {
		return field
	}
	if extension, err := f.types.FindExtensionByNumber(d.FullName(), number); err == nil {
		return extension.TypeDescriptor()
	}
	return nil
}

// add appends an occurrence to the values of a field, and reports whether it fits.
func (f *protobufFile) add(values []wireValue, field protoreflect.FieldDescriptor, v wireValue) ([]wireValue, bool) {
	if field == nil {
		return nil, false
	}
	kind := wireType(field.Kind())
	switch {
	case v.kind == kind && field.IsMap():
		if entry, err := f.parse(field.Message(), []wireValue{v}); err != nil || len(entry.unknown) > 0 {
			return nil, false
		}
		return append(values, v), true
	case v.kind == kind:
		return append(values, v), true
	case v.kind != protowire.BytesType || !field.IsList() || kind == protowire.StartGroupType:
		return nil, false
	}
	var elements []wireValue // apart from values, which each malformed occurrence could otherwise reallocate
	for packed := v.bytes; len(packed) > 0; {
		element, n := consume(v.number, kind, packed)
		if n < 0 {
			return nil, false
		}
		elements, packed = append(elements, element), packed[n:]
	}
	return append(values, elements...), true
}

// consume returns the value at the start of b, and its size, which is negative if the value is malformed.
func consume(number protowire.Number, kind protowire.Type, b []byte) (v wireValue, n int) {
	v = wireValue{number: number, kind: kind}
	switch kind {
	case protowire.VarintType:
		v.bits, n = protowire.ConsumeVarint(b)
	case protowire.Fixed32Type:
		var bits uint32
		bits, n = protowire.ConsumeFixed32(b)
		v.bits = uint64(bits)
	case protowire.Fixed64Type:
		v.bits, n = protowire.ConsumeFixed64(b)
	case protowire.BytesType:
		v.bytes, n = protowire.ConsumeBytes(b)
	case protowire.StartGroupType:
		v.bytes, n = protowire.ConsumeGroup(number, b)
	default:
		n = -1
	}
	return v, n
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	}
	return protowire.VarintType
}
