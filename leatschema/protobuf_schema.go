package leatschema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// rootFile names the schema itself, which has no name in a registry.
const rootFile = "(schema)"

// protobufFile is a compiled schema.
type protobufFile struct {
	indexed   protoreflect.MessageDescriptors // what the indexes of a payload refer to
	ordered   bool                            // indexed comes from a descriptor, which has the places of map entries
	types     *dynamicpb.Types                // of the schema and its imports
	wellKnown map[protoreflect.FullName]bool
}

// loadProtobuf returns the decoder of a schema. It prefers the text, because Karapace's descriptors misstate some
// schemas. It fetches the descriptors, which not every registry has, only for what the text cannot provide.
func loadProtobuf(ctx context.Context, text *schema, descriptors func() (*schema, error)) (decodeFunc, error) {
	file, textErr := compileProtobuf(ctx, text)
	if textErr == nil && !indexesDependOnMaps(file.indexed) {
		return file.decode, nil
	}
	var other *protobufFile
	s, err := descriptors()
	if err == nil {
		other, err = compileProtobuf(ctx, s)
	}
	switch {
	case errors.Is(err, errUnavailable), err != nil && ctx.Err() != nil: // the outcome must not be cached
		return nil, err
	case err != nil && textErr != nil:
		return nil, textErr
	case textErr != nil:
		file, other.ordered = other, true
	case err == nil && s.Text != text.Text: // a registry without descriptors repeats the text
		file.indexed, file.ordered = other.indexed, true
	}
	return file.decode, nil
}

// compileProtobuf never reads imports from the file system. A missing import is an error only if the schema needs it,
// because many declare nothing but options.
func compileProtobuf(ctx context.Context, s *schema) (_ *protobufFile, err error) {
	defer func() {
		if v := recover(); v != nil { // the linker expects validated descriptors
			err = fmt.Errorf("compiler panicked: %v", v)
		}
	}()
	l := protobufLinker{texts: maps.Clone(builtinFiles), linked: make(map[string]linker.File)}
	for _, ref := range s.imports {
		l.texts[ref.name] = ref.text
	}
	l.texts[rootFile] = s.Text
	root, err := l.link(ctx, rootFile)
	if err != nil && l.missing != "" {
		return nil, fmt.Errorf("import %s has no reference: %w", l.missing, err)
	} else if err != nil {
		return nil, err
	}
	files := new(protoregistry.Files)
	if err := register(files, root); err != nil {
		return nil, err
	}
	types := dynamicpb.NewTypes(files)
	return &protobufFile{indexed: root.Messages(), types: types, wellKnown: wellKnownTypes(types)}, nil
}

// protobufLinker takes the steps of protocompile.Compiler except its validation, which rejects schemas for what does
// not affect a payload, such as conflicting JSON names.
type protobufLinker struct {
	texts   map[string]string
	linked  map[string]linker.File // nil while a file's imports are linked
	symbols linker.Symbols
	missing string // the first import without a text
}

func (l *protobufLinker) link(ctx context.Context, path string) (file linker.File, err error) {
	if file, seen := l.linked[path]; file != nil {
		return file, nil
	} else if seen {
		return nil, fmt.Errorf("import %s is part of a cycle", path)
	}
	l.linked[path] = nil
	defer func() { l.linked[path] = file }()
	// The JSON mapping relies on the standard definitions of the well-known types.
	if found, err := protocompile.WithStandardImports(protocompile.CompositeResolver(nil)).FindFileByPath(path); err == nil {
		return linker.NewFileRecursive(found.Desc)
	}
	text, ok := l.texts[path]
	if !ok {
		l.missing = cmp.Or(l.missing, path)
	}
	parsed, err := parseProtobuf(path, text)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	imports := make(linker.Files, len(parsed.Dependency))
	for i, path := range parsed.Dependency {
		imports[i], err = l.link(ctx, path)
		if err != nil {
			return nil, err
		}
	}
	handler := reporter.NewHandler(nil)
	result, err := linker.Link(parser.ResultWithoutAST(parsed), imports, &l.symbols, handler)
	if err != nil {
		return nil, err
	}
	_, err = options.InterpretOptions(result, handler)
	return result, err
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
