package leatschema

import (
	"encoding/json"
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// wellKnownTypes returns the messages of a schema that have their own JSON form. That excludes another definition
// with the same name.
func wellKnownTypes(types *dynamicpb.Types) map[protoreflect.FullName]bool {
	names := make(map[protoreflect.FullName]bool)
	for _, file := range []protoreflect.FileDescriptor{
		anypb.File_google_protobuf_any_proto, durationpb.File_google_protobuf_duration_proto,
		fieldmaskpb.File_google_protobuf_field_mask_proto, structpb.File_google_protobuf_struct_proto,
		timestamppb.File_google_protobuf_timestamp_proto, wrapperspb.File_google_protobuf_wrappers_proto,
	} {
		for i := range file.Messages().Len() {
			standard := file.Messages().Get(i)
			if t, err := types.FindMessageByName(standard.FullName()); err == nil {
				names[standard.FullName()] = sameFields(standard.Fields(), t.Descriptor().Fields())
			}
		}
	}
	return names
}

func sameFields(a, b protoreflect.FieldDescriptors) bool {
	for i := range a.Len() {
		x := a.Get(i)
		if y := b.ByNumber(x.Number()); y == nil || x.Kind() != y.Kind() || x.Cardinality() != y.Cardinality() {
			return false
		}
	}
	return a.Len() == b.Len()
}

// wellKnown writes a well-known type in its own form, or else marks its fields.
func (w *protobufWalker) wellKnown(d protoreflect.MessageDescriptor, m wireMessage, depth int) error {
	if len(m.unknown) > 0 {
		return w.rawMessage(d, m, depth, "has unknown fields")
	}
	first, second := last(m.values[1]), last(m.values[2])
	var standard proto.Message
	problem := "is out of range"
	switch d.Name() {
	case "Any":
		return w.anyMessage(d, m, depth)
	case "Value":
		for number, values := range m.values { // a oneof, so there is at most one
			field := d.Fields().ByNumber(number)
			// In JSON, the name of a number that is not finite would be taken for a string.
			if f := math.Float64frombits(second.bits); !math.IsNaN(f) && !math.IsInf(f, 0) && first.bits == 0 {
				return w.singular(field, values, depth)
			}
		}
		return w.rawMessage(d, m, depth, "is not a JSON value")
	case "Timestamp":
		standard = &timestamppb.Timestamp{Seconds: int64(first.bits), Nanos: int32(second.bits)}
	case "Duration":
		standard = &durationpb.Duration{Seconds: int64(first.bits), Nanos: int32(second.bits)}
	case "FieldMask":
		mask := new(fieldmaskpb.FieldMask)
		for _, path := range m.values[1] {
			mask.Paths = append(mask.Paths, string(path.bytes))
		}
		standard, problem = mask, "has a path without a JSON form"
	default: // Struct, ListValue and the wrappers
		return w.field(d.Fields().ByNumber(1), m.values[1], depth)
	}
	text, err := protojson.Marshal(standard)
	if err != nil {
		return w.rawMessage(d, m, depth, problem)
	}
	return w.write(json.RawMessage(text))
}

func (w *protobufWalker) anyMessage(d protoreflect.MessageDescriptor, m wireMessage, depth int) error {
	url, content := string(last(m.values[1]).bytes), last(m.values[2])
	if url == "" && len(content.bytes) == 0 {
		return w.write(struct{}{})
	} else if url == "" || !utf8.ValidString(url) {
		return w.rawMessage(d, m, depth, "has no type")
	}
	t, err := w.file.types.FindMessageByURL(url)
	if err != nil {
		return w.write(map[string]any{"@type": url, "value": readable(content.bytes)})
	}
	packed := t.Descriptor()
	inner, err := w.file.parse(packed, []wireValue{content})
	if err != nil {
		return w.rawMessage(d, m, depth, "has a malformed message")
	}
	w.out.WriteString(`{"@type":`)
	if err := w.write(url); err != nil {
		return err
	}
	if !w.file.wellKnown[packed.FullName()] {
		return w.members(packed, inner, depth+1)
	}
	w.key("value")
	err = w.message(packed, inner, depth+1)
	w.out.WriteByte('}')
	return err
}

// rawMessage writes a [raw] whose value is the fields of a message.
func (w *protobufWalker) rawMessage(d protoreflect.MessageDescriptor, m wireMessage, depth int, problem string) error {
	w.out.WriteString(`{"@raw":{`)
	if err := w.members(d, m, depth); err != nil {
		return err
	}
	w.key("@reason")
	err := w.write(string(d.Name()) + " " + problem)
	w.out.WriteByte('}')
	return err
}
