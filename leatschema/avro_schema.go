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
	t, err := make(avroTypes).compile(parsed.Root(), "")
	if err != nil {
		return nil, err
	}
	if t.Type == "bytes" {
		return t.decodeBare, nil
	}
	return t.decode, nil
}

// logicalProperty carries a logical type through the library, which would reject a schema or a payload for an invalid one.
const logicalProperty = "leat.logical"

// parseAvro accepts the invalid names, defaults and annotations that registries accept.
func parseAvro(named *avro.SchemaCache, text string) (*avro.Schema, error) {
	var tree any
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		return nil, err
	}
	b, err := json.Marshal(structure(tree))
	if err != nil {
		return nil, err
	}
	return named.Parse(string(b), avro.WithLaxNames(nil))
}

// structure reduces a schema to the attributes that affect a payload.
func structure(tree any) any {
	if name, ok := tree.(string); ok {
		return escapeName(name)
	}
	if branches, ok := tree.([]any); ok {
		for i := range branches {
			branches[i] = structure(branches[i])
		}
	}
	node, ok := tree.(map[string]any)
	if !ok {
		return tree
	}
	kind, ok := node["type"].(string)
	if !ok {
		return structure(node["type"])
	}
	if name, ok := node["name"].(string); ok {
		node["name"] = escapeName(name)
	}
	out := map[string]any{"type": kind}
	keep := func(keys ...string) {
		for _, key := range keys {
			if node[key] != nil {
				out[key] = node[key]
			}
		}
	}
	switch kind {
	case "record", "error":
		keep("name", "namespace", "fields")
		fields, _ := node["fields"].([]any)
		for i, field := range fields {
			if field, ok := field.(map[string]any); ok {
				fields[i] = map[string]any{"name": field["name"], "type": structure(field["type"])}
			}
		}
	case "enum":
		keep("name", "namespace", "symbols")
	case "array":
		out["items"] = structure(node["items"])
	case "map":
		out["values"] = structure(node["values"])
	case "fixed":
		keep("name", "namespace", "size")
		fallthrough
	case "int", "long", "bytes":
		if name, ok := node["logicalType"].(string); ok {
			text, _ := json.Marshal(logicalType{name, node["precision"], node["scale"]}) // it was JSON before
			out[logicalProperty] = string(text)
		}
	default:
		return escapeName(kind)
	}
	return out
}

// escapeName renames a type that is named after a kind of type, which Avro allows. In the library's nodes, a reference
// to it would look like an empty definition.
func escapeName(name string) string {
	switch name[strings.LastIndexByte(name, '.')+1:] {
	case "record", "error", "enum", "fixed", "array", "map", "union":
		return name + "$"
	}
	return name
}

// avroType is a node of a schema, with its names resolved.
type avroType struct {
	*avro.SchemaNode
	children []*avroType  // of the fields, branches, items or values
	scalar   *avro.Schema // nil for a record, union, array or map
	logical  logicalType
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
		if text, ok := n.Props[logicalProperty].(string); ok {
			if err := json.Unmarshal([]byte(text), &t.logical); err != nil {
				return nil, err
			}
		}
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
