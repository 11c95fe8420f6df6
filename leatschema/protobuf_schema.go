package leatschema

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"

	"github.com/bufbuild/protocompile"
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
func compileProtobuf(ctx context.Context, s *schema) (*protobufFile, error) {
	texts := maps.Clone(builtinFiles)
	for _, ref := range s.imports {
		texts[ref.name] = ref.text
	}
	texts[rootFile] = s.Text
	standard := protocompile.WithStandardImports(protocompile.CompositeResolver(nil))
	var missing atomic.Pointer[string]
	resolve := func(path string) (protocompile.SearchResult, error) {
		// The JSON mapping relies on the standard definitions of the well-known types.
		if found, err := standard.FindFileByPath(path); err == nil {
			return found, nil
		}
		text, ok := texts[path]
		if !ok {
			missing.CompareAndSwap(nil, &path)
		}
		file, err := parseProtobuf(path, text)
		return protocompile.SearchResult{Proto: file}, err
	}
	compiler := protocompile.Compiler{MaxParallelism: 1, Resolver: protocompile.ResolverFunc(resolve)}
	compiled, err := compiler.Compile(ctx, rootFile)
	if path := missing.Load(); err != nil && path != nil {
		return nil, fmt.Errorf("import %s has no reference: %w", *path, err)
	} else if err != nil {
		return nil, err
	}
	files := new(protoregistry.Files)
	if err := register(files, compiled[0]); err != nil {
		return nil, err
	}
	types := dynamicpb.NewTypes(files)
	return &protobufFile{indexed: compiled[0].Messages(), types: types, wellKnown: wellKnownTypes(types)}, nil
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
