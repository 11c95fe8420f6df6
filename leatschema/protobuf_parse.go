package leatschema

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// parseProtobuf parses a file's source, or its descriptor in base64. It drops the options that do not affect a payload,
// so that an unknown or invalid one does no harm.
func parseProtobuf(path, text string) (*descriptorpb.FileDescriptorProto, error) {
	file := new(descriptorpb.FileDescriptorProto)
	if b, err := base64.StdEncoding.DecodeString(text); err == nil {
		if err := proto.Unmarshal(b, file); err != nil {
			return nil, err
		}
	} else {
		handler := reporter.NewHandler(nil)
		tree, err := parser.Parse(path, strings.NewReader(text), handler)
		if err != nil {
			return nil, err
		}
		// Validation would reject the option map_entry, which registries print.
		parsed, err := parser.ResultFromAST(tree, false, handler)
		if err != nil {
			return nil, err
		}
		file = parsed.FileDescriptorProto()
	}
	file.Name, file.Service = &path, nil
	dropOptions(file)
	return file, walk.DescriptorProtos(file, func(_ protoreflect.FullName, element proto.Message) error {
		if m, ok := element.(*descriptorpb.DescriptorProto); ok {
			if err := prepareMessage(m); err != nil {
				return err
			}
		}
		dropOptions(element)
		return nil
	})
}

func prepareMessage(m *descriptorpb.DescriptorProto) error {
	numbers, entries := make(map[int32]bool), make(map[string]bool)
	for _, field := range m.Field {
		if numbers[field.GetNumber()] {
			return fmt.Errorf("message %s has two fields with the number %d", m.GetName(), field.GetNumber())
		}
		numbers[field.GetNumber()] = true
		entries[strings.ToLower(strings.ReplaceAll(field.GetName(), "_", ""))+"entry"] = true
	}
	for _, nested := range m.NestedType {
		if declaresMapEntry(nested) { // the linker rejects one that is not named after a field, so it stays a message
			nested.Options.MapEntry = new(entries[strings.ToLower(nested.GetName())])
		}
	}
	if m.GetOptions().GetMapEntry() && (len(numbers) != 2 || !numbers[1] || !numbers[2]) {
		return fmt.Errorf("map entry %s does not consist of a key and a value", m.GetName())
	}
	for _, r := range m.ExtensionRange {
		r.Options = nil
	}
	return nil
}

func declaresMapEntry(m *descriptorpb.DescriptorProto) bool {
	return m.GetOptions().GetMapEntry() || slices.ContainsFunc(m.GetOptions().GetUninterpretedOption(), func(o *descriptorpb.UninterpretedOption) bool {
		return optionName(o) == "map_entry" && o.GetIdentifierValue() == "true"
	})
}

// dropOptions keeps only the standard features of editions among the options in an element's source.
func dropOptions(element proto.Message) {
	e := element.ProtoReflect()
	field := e.Descriptor().Fields().ByName("options")
	if !e.Has(field) {
		return
	}
	options := e.Mutable(field).Message()
	list := options.Mutable(options.Descriptor().Fields().ByName("uninterpreted_option")).List()
	kept := 0
	for i := range list.Len() {
		if optionName(list.Get(i).Message().Interface().(*descriptorpb.UninterpretedOption)) == "features" {
			list.Set(kept, list.Get(i))
			kept++
		}
	}
	list.Truncate(kept)
}

// optionName returns the first part of a standard option's name, or "" for a custom option.
func optionName(o *descriptorpb.UninterpretedOption) string {
	if len(o.Name) == 0 || slices.ContainsFunc(o.Name, (*descriptorpb.UninterpretedOption_NamePart).GetIsExtension) {
		return ""
	}
	return o.Name[0].GetNamePart()
}
