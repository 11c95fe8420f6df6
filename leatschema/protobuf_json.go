package leatschema

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// This file writes the JSON itself, because proto.Unmarshal and protojson reject a whole message for one value, and
// protojson omits unknown fields.

// decode is the decodeFunc of the file.
func (f *protobufFile) decode(payload []byte) (text []byte, err error) {
	// Descriptors panic for some inconsistencies that the compiler does not check.
	defer func() {
		if v := recover(); v != nil {
			text, err = nil, fmt.Errorf("decoder panicked: %v", v)
		}
	}()
	d, payload, guessed, err := f.message(payload)
	if err != nil {
		return nil, err
	}
	m, err := f.parse(d, []wireValue{{bytes: payload}})
	if err != nil {
		return nil, err
	}
	w := &protobufWalker{file: f}
	if guessed {
		err = w.rawMessage(d, m, 0, "is a guess: the message indexes are ambiguous")
	} else {
		err = w.message(d, m, 0)
	}
	if err != nil {
		return nil, err
	}
	return w.out.Bytes(), nil
}

// protobufWalker converts one payload.
type protobufWalker struct {
	jsonWriter
	file *protobufFile
}

func (w *protobufWalker) message(d protoreflect.MessageDescriptor, m wireMessage, depth int) error {
	if err := w.checkLimits(depth); err != nil {
		return err
	}
	if w.file.wellKnown[d.FullName()] {
		return w.wellKnown(d, m, depth)
	}
	w.out.WriteByte('{')
	return w.members(d, m, depth)
}

// members adds the fields of a message to the open object, and closes it.
func (w *protobufWalker) members(d protoreflect.MessageDescriptor, m wireMessage, depth int) error {
	for i, fields := 0, d.Fields(); i < fields.Len(); i++ {
		field := fields.Get(i)
		if values := m.values[field.Number()]; len(values) > 0 || !field.HasPresence() {
			w.key(string(field.Name()))
			if err := w.field(field, values, depth); err != nil {
				return err
			}
		}
	}
	slices.SortFunc(m.extensions, func(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.FullName(), b.FullName()) })
	for _, field := range m.extensions {
		w.key("[" + string(field.FullName()) + "]")
		if err := w.field(field, m.values[field.Number()], depth); err != nil {
			return err
		}
	}
	if len(m.unknown) > 0 {
		w.key("@unknown")
		if err := w.list(m.unknown, depth, w.unknown); err != nil {
			return err
		}
	}
	w.out.WriteByte('}')
	return w.checkLimits(depth)
}

func (w *protobufWalker) field(field protoreflect.FieldDescriptor, values []wireValue, depth int) error {
	switch {
	case field.IsMap():
		return w.entries(field, values, depth)
	case field.IsList():
		return w.list(values, depth, func(v wireValue) error { return w.singular(field, []wireValue{v}, depth) })
	}
	return w.singular(field, values, depth)
}

func (w *protobufWalker) list(values []wireValue, depth int, element func(wireValue) error) error {
	w.out.WriteByte('[')
	for _, v := range values {
		w.next()
		if err := cmp.Or(element(v), w.checkLimits(depth)); err != nil {
			return err
		}
	}
	w.out.WriteByte(']')
	return nil
}

// entries writes a map in the order of its keys. A key's last entry counts.
func (w *protobufWalker) entries(field protoreflect.FieldDescriptor, values []wireValue, depth int) error {
	entries := make(map[string][]wireValue)
	for _, v := range values {
		entry, err := w.file.parse(field.Message(), []wireValue{v})
		if err != nil {
			return err
		}
		entries[fmt.Sprint(scalar(field.MapKey(), last(entry.values[1])))] = entry.values[2]
	}
	order := cmp.Compare[string]
	if kind := field.MapKey().Kind(); kind != protoreflect.StringKind && kind != protoreflect.BoolKind {
		order = compareIntegers
	}
	w.out.WriteByte('{')
	for _, key := range slices.SortedFunc(maps.Keys(entries), order) {
		w.key(key)
		if err := w.singular(field.MapValue(), entries[key], depth); err != nil {
			return err
		}
	}
	w.out.WriteByte('}')
	return nil
}

// compareIntegers orders decimal integers by value.
func compareIntegers(a, b string) int {
	magnitude := cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	switch negativeA, negativeB := a[0] == '-', b[0] == '-'; {
	case negativeA && negativeB:
		return -magnitude
	case negativeA || negativeB:
		return cmp.Compare(a[0], b[0]) // the sign precedes the digits in ASCII
	}
	return magnitude
}

// singular writes one value, from all its occurrences.
func (w *protobufWalker) singular(field protoreflect.FieldDescriptor, values []wireValue, depth int) error {
	d := field.Message()
	if d == nil {
		return cmp.Or(w.write(scalar(field, last(values))), w.checkLimits(depth))
	}
	m, err := w.file.parse(d, values)
	if err == nil {
		return w.message(d, m, depth+1)
	}
	var stored []byte
	for _, v := range values {
		stored = append(stored, v.bytes...)
	}
	return w.write(raw{stored, "message is malformed"})
}

func (w *protobufWalker) unknown(v wireValue) error {
	var kind string
	var value any = strconv.FormatUint(v.bits, 10)
	switch v.kind {
	case protowire.VarintType:
		kind = "varint"
	case protowire.Fixed32Type:
		kind = "fixed32"
	case protowire.Fixed64Type:
		kind = "fixed64"
	case protowire.BytesType:
		kind, value = "bytes", v.bytes
	default:
		kind, value = "group", v.bytes
	}
	fmt.Fprintf(&w.out, `{"field":%d,%q:`, v.number, kind)
	err := w.write(value)
	w.out.WriteByte('}')
	return err
}

// scalar returns the value of a field that is not a message.
func scalar(field protoreflect.FieldDescriptor, v wireValue) any {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return v.bits != 0
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind:
		return int32(v.bits)
	case protoreflect.Sint32Kind:
		return int32(protowire.DecodeZigZag(v.bits & math.MaxUint32))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return uint32(v.bits)
	case protoreflect.Int64Kind, protoreflect.Sfixed64Kind:
		return strconv.FormatInt(int64(v.bits), 10)
	case protoreflect.Sint64Kind:
		return strconv.FormatInt(protowire.DecodeZigZag(v.bits), 10)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return strconv.FormatUint(v.bits, 10)
	case protoreflect.FloatKind:
		return math.Float32frombits(uint32(v.bits))
	case protoreflect.DoubleKind:
		return math.Float64frombits(v.bits)
	case protoreflect.StringKind:
		return string(v.bytes)
	case protoreflect.EnumKind:
		switch symbol := field.Enum().Values().ByNumber(protoreflect.EnumNumber(v.bits)); {
		case symbol == nil:
			return int32(v.bits)
		case field.Enum().FullName() == "google.protobuf.NullValue":
			return nil
		default:
			return string(symbol.Name())
		}
	}
	return v.bytes
}
