package leatschema

import (
	"context"
	"encoding/base64"
	"errors"
	"maps"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// rootFile names the schema itself, which has no name in a registry.
const rootFile = "(schema)"

// builtinFiles declares the wire format of files that Confluent's serializers do not register, because the registry has them.
var builtinFiles = map[string]string{
	"confluent/meta.proto": `syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
		message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
		message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
		extend google.protobuf.FileOptions { Meta file_meta = 1088; }
		extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
		extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
		extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
		extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }`,
	"confluent/type/decimal.proto":  confluentType + `message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }`,
	"confluent/type/variant.proto":  confluentType + `message Variant { bytes metadata = 1; bytes value = 2; }`,
	"confluent/types/decimal.proto": `syntax = "proto3"; import public "confluent/type/decimal.proto";`, // its name in the Python client
	"google/type/date.proto":        googleType + `message Date { int32 year = 1; int32 month = 2; int32 day = 3; }`,
	"google/type/timeofday.proto":   googleType + `message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }`,
	"google/type/decimal.proto":     googleType + `message Decimal { string value = 1; }`,
	"google/type/money.proto":       googleType + `message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }`,
	"google/type/latlng.proto":      googleType + `message LatLng { double latitude = 1; double longitude = 2; }`,
	"google/type/datetime.proto": googleType + `import "google/protobuf/duration.proto";
		message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
			oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
		message TimeZone { string id = 1; string version = 2; }`,
}

const (
	confluentType = `syntax = "proto3"; package confluent.type; `
	googleType    = `syntax = "proto3"; package google.type; `
)

// compileProtobuf returns the decoder of a Protobuf schema. Imports are never read from the file system.
func compileProtobuf(ctx context.Context, s *schema) (decodeFunc, error) {
	texts := maps.Clone(builtinFiles)
	standard := protocompile.WithStandardImports(protobufTexts(nil))
	for _, ref := range s.imports {
		// The JSON mapping relies on the standard definitions of the well-known types.
		if _, err := standard.FindFileByPath(ref.name); err != nil {
			texts[ref.name] = ref.text
		}
	}
	texts[rootFile] = s.Text
	compiler := protocompile.Compiler{MaxParallelism: 1, Resolver: protocompile.WithStandardImports(protobufTexts(texts))}
	compiled, err := compiler.Compile(ctx, rootFile)
	if err != nil {
		return nil, err
	}
	files := new(protoregistry.Files)
	if err := register(files, compiled[0]); err != nil {
		return nil, err
	}
	return (&protobufFile{compiled[0], dynamicpb.NewTypes(files)}).decode, nil
}

// protobufTexts holds files by their paths, each as source or as a descriptor in base64.
type protobufTexts map[string]string

// FindFileByPath implements protocompile.Resolver.
func (t protobufTexts) FindFileByPath(path string) (protocompile.SearchResult, error) {
	text, ok := t[path]
	if !ok {
		return protocompile.SearchResult{}, errors.New("import " + path + " has no reference")
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return protocompile.SearchResult{Source: strings.NewReader(text)}, nil
	}
	file := new(descriptorpb.FileDescriptorProto)
	err = proto.Unmarshal(b, file)
	file.Name = &path
	setJSONNames(file.MessageType)
	return protocompile.SearchResult{Proto: file}, err
}

// setJSONNames completes descriptors for the compiler, which takes two missing names for a conflict.
func setJSONNames(messages []*descriptorpb.DescriptorProto) {
	for _, m := range messages {
		for _, field := range m.Field {
			field.JsonName = field.Name
		}
		setJSONNames(m.NestedType)
	}
}

// register adds a file and all its imports.
func register(files *protoregistry.Files, file protoreflect.FileDescriptor) error {
	if _, err := files.FindFileByPath(file.Path()); err == nil {
		return nil
	}
	for i := range file.Imports().Len() {
		if err := register(files, file.Imports().Get(i).FileDescriptor); err != nil {
			return err
		}
	}
	return files.RegisterFile(file)
}
