package leatschema

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

const (
	// comparisonsMax bounds the work of comparing the definitions that share a name. Beyond it, they count as different.
	comparisonsMax = 100_000
	// namespaceBytesMax bounds the work for each name in a namespace.
	namespaceBytesMax = 4096
)

var avroPrimitives = []string{"null", "boolean", "int", "long", "float", "double", "bytes", "string"}

// avroType is a node of a schema, with only the attributes that affect a payload.
type avroType struct {
	kind     string      // a primitive, record, enum, fixed, array, map, union or reference
	names    []string    // of the fields or symbols
	children []*avroType // of the fields, branches, items or values; the definition of a reference
	size     int64       // of a fixed
	logical  logicalType
	guess    string // why a reference may mean another definition, or ""
}

// compileAvro returns the decoder of an Avro schema. It accepts the invalid names, defaults and annotations that
// registries accept.
func compileAvro(s *schema) (decodeFunc, error) {
	p := avroParser{defined: make(map[avroName][]*avroType)}
	for _, ref := range s.imports {
		if _, err := p.parseText(ref.text); err != nil {
			return nil, fmt.Errorf("reference %q: %w", ref.name, err)
		}
	}
	t, err := p.parseText(s.Text)
	if err != nil {
		return nil, err
	}
	if err := p.link(); err != nil {
		return nil, err
	}
	if t.kind == "bytes" {
		return t.decodeBare, nil
	}
	return t.decode, nil
}

// avroParser parses a schema and its references.
type avroParser struct {
	defined     map[avroName][]*avroType // in the order of the texts
	references  []avroReference
	comparisons int
}

type avroName struct{ namespace, name string }

// qualify returns the full name that a name has in a namespace.
func qualify(name, namespace string) avroName {
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		return avroName{name[:i], name[i+1:]}
	}
	return avroName{namespace, name}
}

// avroReference is a use of a named type.
type avroReference struct {
	*avroType
	name, namespace string   // as written, and where
	resolved        avroName // set with children
}

func (p *avroParser) parseText(text string) (*avroType, error) {
	var tree any
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		return nil, err
	}
	return p.parse(tree, "")
}

func (p *avroParser) parse(tree any, namespace string) (*avroType, error) {
	switch tree := tree.(type) {
	case string:
		if slices.Contains(avroPrimitives, tree) {
			return &avroType{kind: tree}, nil
		}
		ref := avroReference{avroType: &avroType{kind: "reference"}, name: tree, namespace: namespace}
		p.resolve(&ref)
		p.references = append(p.references, ref)
		return ref.avroType, nil
	case []any:
		return p.withChildren(&avroType{kind: "union"}, namespace, tree...)
	case map[string]any:
		return p.parseObject(tree, namespace)
	}
	return nil, fmt.Errorf("%v is not a type", tree)
}

func (p *avroParser) parseObject(node map[string]any, namespace string) (*avroType, error) {
	kind, _ := node["type"].(string)
	t := &avroType{kind: kind}
	if name, ok := node["logicalType"].(string); ok {
		t.logical = logicalType{name, node["precision"], node["scale"]}
	}
	fields, hasFields := node["fields"].([]any)
	symbols, hasSymbols := node["symbols"].([]any)
	var children []any
	switch {
	case slices.Contains(avroPrimitives, kind):
		return t, nil
	case kind == "array" && node["items"] != nil:
		return p.withChildren(t, namespace, node["items"])
	case kind == "map" && node["values"] != nil:
		return p.withChildren(t, namespace, node["values"])
	case (kind == "record" || kind == "error") && hasFields:
		t.kind = "record"
		seen := make(map[string]bool)
		for _, field := range fields {
			field, _ := field.(map[string]any)
			name, ok := field["name"].(string)
			if !ok || seen[name] {
				return nil, fmt.Errorf("record %v has a field without a unique name", node["name"])
			}
			seen[name], t.names, children = true, append(t.names, name), append(children, field["type"])
		}
	case kind == "enum" && hasSymbols:
		for _, symbol := range symbols {
			t.names = append(t.names, fmt.Sprint(symbol))
		}
	case kind == "fixed" && node["size"] != nil:
		size, err := strconv.ParseFloat(fmt.Sprint(node["size"]), 64) // it may be quoted
		t.size = int64(size)
		if err != nil || t.size < 0 || float64(t.size) != size {
			return nil, fmt.Errorf("fixed %v has an invalid size", node["name"])
		}
	default: // a nested type, or a reference, even to a type that is named "error" or "map"
		return p.parse(node["type"], namespace)
	}
	if own, ok := node["namespace"].(string); ok {
		namespace = own
	}
	name, _ := node["name"].(string)
	full := qualify(name, namespace)
	if len(full.namespace) > namespaceBytesMax {
		return nil, fmt.Errorf("a namespace is longer than %d bytes", namespaceBytesMax)
	}
	p.defined[full] = append(p.defined[full], t)
	return p.withChildren(t, full.namespace, children...)
}

func (p *avroParser) withChildren(t *avroType, namespace string, trees ...any) (*avroType, error) {
	for _, tree := range trees {
		child, err := p.parse(tree, namespace)
		if err != nil {
			return nil, err
		}
		if t.kind == "union" && child.kind == "union" {
			return nil, errors.New("a union contains a union")
		}
		t.children = append(t.children, child)
	}
	return t, nil
}

// resolve binds a reference to the latest definition of its name, and reports whether there is one yet.
func (p *avroParser) resolve(ref *avroReference) bool {
	for _, name := range []avroName{qualify(ref.name, ref.namespace), qualify(ref.name, "")} {
		if all := p.defined[name]; len(all) > 0 {
			ref.resolved, ref.children = name, all[len(all)-1:]
			return true
		}
	}
	return false
}

// link resolves the forward references, and marks the references to a name whose definitions differ.
func (p *avroParser) link() error {
	for i := range p.references {
		if ref := &p.references[i]; ref.children == nil && !p.resolve(ref) {
			return fmt.Errorf("type %q is undefined", ref.name)
		}
	}
	differs := make(map[avroName]bool)
	for _, ref := range p.references {
		if _, ok := differs[ref.resolved]; !ok {
			all, assumed := p.defined[ref.resolved], make(map[[2]*avroType]bool)
			differs[ref.resolved] = slices.ContainsFunc(all[1:], func(t *avroType) bool { return !p.equal(all[0], t, assumed) })
		}
		if differs[ref.resolved] {
			ref.guess = ref.name + " is a guess: the type has different definitions"
		}
	}
	return nil
}

// equal reports whether two types decode every payload alike. assumed has the pairs that are or were being compared.
func (p *avroParser) equal(a, b *avroType, assumed map[[2]*avroType]bool) bool {
	a, b = a.definition(), b.definition()
	pair := [2]*avroType{a, b}
	if a == b || assumed[pair] {
		return true
	}
	assumed[pair] = true
	p.comparisons += 1 + len(a.names) + len(a.children)
	return p.comparisons <= comparisonsMax && a.kind == b.kind && a.size == b.size && reflect.DeepEqual(a.logical, b.logical) &&
		slices.Equal(a.names, b.names) && slices.EqualFunc(a.children, b.children, func(a, b *avroType) bool { return p.equal(a, b, assumed) })
}

func (t *avroType) definition() *avroType {
	if t.kind == "reference" {
		return t.children[0]
	}
	return t
}
