package leatschema

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/twmb/avro"
)

// compileAvro returns the decoder of an Avro schema.
func compileAvro(s *schema) (decodeFunc, error) {
	var named avro.SchemaCache
	for _, ref := range s.imports {
		if _, err := parseAvro(&named, ref.text); err != nil {
			return nil, fmt.Errorf("reference %q: %w", ref.name, err)
		}
	}
	parsed, err := parseAvro(&named, s.Text)
	if err != nil {
		return nil, err
	}
	root := parsed.Root()
	if root.Type == "bytes" && root.LogicalType == "" { // Confluent's serializers omit the length
		return func(payload []byte) ([]byte, error) { return json.Marshal(payload) }, nil
	}
	t, err := make(avroTypes).compile(root, "")
	if err != nil {
		return nil, err
	}
	return t.decode, nil
}

// parseAvro accepts the invalid names and defaults that registries accept. Neither affects a payload.
func parseAvro(named *avro.SchemaCache, text string) (*avro.Schema, error) {
	var tree any
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		return nil, err
	}
	dropDefaults(tree)
	b, err := json.Marshal(tree)
	if err != nil {
		return nil, err
	}
	return named.Parse(string(b), avro.WithLaxNames(nil))
}

func dropDefaults(tree any) {
	switch tree := tree.(type) {
	case []any:
		for _, child := range tree {
			dropDefaults(child)
		}
	case map[string]any:
		delete(tree, "default")
		for _, child := range tree {
			dropDefaults(child)
		}
	}
}

// avroType is a node of a schema, with its names resolved.
type avroType struct {
	*avro.SchemaNode
	children []*avroType  // of the fields, branches, items or values
	scalar   *avro.Schema // nil for a record, union, array or map
}

// avroTypes holds the named types by their full names.
type avroTypes map[string]*avroType

func (named avroTypes) compile(n *avro.SchemaNode, namespace string) (t *avroType, err error) {
	t = &avroType{SchemaNode: n}
	var children []*avro.SchemaNode
	switch n.Type {
	case "record", "error", "enum", "fixed":
		name := n.Name
		if namespace = n.Namespace; strings.Contains(name, ".") {
			namespace = name[:strings.LastIndexByte(name, '.')]
		} else if namespace != "" {
			name = namespace + "." + name
		}
		named[name] = t
	}
	switch n.Type {
	case "record", "error":
		for i := range n.Fields {
			children = append(children, &n.Fields[i].Type)
		}
	case "union":
		for i := range n.Branches {
			children = append(children, &n.Branches[i])
		}
	case "array":
		children = append(children, n.Items)
	case "map":
		children = append(children, n.Values)
	case "null", "boolean", "int", "long", "float", "double", "bytes", "string", "enum", "fixed":
		t.scalar, err = n.Schema(avro.WithLaxNames(nil))
		return t, err
	default:
		for _, name := range []string{namespace + "." + n.Type, strings.TrimPrefix(n.Type, ".")} {
			if t := named[name]; t != nil {
				return t, nil
			}
		}
		return nil, fmt.Errorf("type %q is undefined", n.Type)
	}
	for _, n := range children {
		child, err := named.compile(n, namespace)
		if err != nil {
			return nil, err
		}
		t.children = append(t.children, child)
	}
	return t, nil
}
