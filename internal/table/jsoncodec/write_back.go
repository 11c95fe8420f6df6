package jsoncodec

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/v2"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// MayHaveMembers reports whether b starts like a JSON object or array.
func MayHaveMembers(b []byte) bool {
	b = bytes.TrimLeft(b, " \t\r\n")
	return len(b) > 0 && (b[0] == '{' || b[0] == '[')
}

// CheckWriteBack returns an error if stored is JSON with a non-zero member that c ignores, unless next has that member.
// next is the value that replaces stored, or nil if it is not known. The error is worded to follow the name of the row.
func (c *Codec[T]) CheckWriteBack(stored, next []byte) error {
	if _, whole := c.DecodeWhole(stored); whole {
		return nil
	}
	return checkWriteBack(stored, next, c.Decode, c.Encode, c.survey.root)
}

// CheckWriteBack is Codec.CheckWriteBack for any codec. It passes decode only stored, and variants of it if it is JSON.
func CheckWriteBack[T any](stored, next []byte, decode func([]byte) (T, error), encode func(T) ([]byte, error)) error {
	return checkWriteBack(stored, next, decode, encode, nil)
}

// checkWriteBack observes the two functions. A codec ignores a member that is missing once the value is encoded again, and
// without which the value decodes the same. A codec that converts an old member therefore passes. So does a member that
// root declares, if root is not nil.
func checkWriteBack[T any](stored, next []byte, decode func([]byte) (T, error), encode func(T) ([]byte, error), root *layout) error {
	if !MayHaveMembers(stored) {
		return nil
	}
	value, ok := try(decode, stored)
	if !ok { // the program has not got its value from this row
		return nil
	}
	again, _ := try(encode, value) // after a failure, every member is tried
	if bytes.Equal(again, stored) {
		return nil
	}
	tree := parseTree(stored)
	if tree == nil { // such as a ciphertext that starts with a bracket
		return nil
	}
	decodeTree := func() (T, bool) {
		b, _ := jsonv1.Marshal(tree) // it came from JSON
		return try(decode, b)
	}
	whole, _ := decodeTree()
	changed := func() bool {
		altered, ok := decodeTree()
		return !ok || !reflect.DeepEqual(altered, whole)
	}
	search := memberSearch{converted: make(map[string]bool), changed: changed}
	name, found := search.ignored(root, tree, parseTree(again), parseTree(next))
	if !found {
		return nil
	}
	return fmt.Errorf("has the member %q, which %v lacks, so writing it back would erase that member: add a field with that JSON name, "+
		"and to remove the member, tag the field omitzero and clear it", name, reflect.TypeFor[T]())
}

// try calls a function of the program with an argument that the program has not chosen. An error or a panic is thus an
// observation, and no reason to fail the write.
func try[In, Out any](f func(In) (Out, error), in In) (out Out, ok bool) {
	defer func() { _ = recover() }()
	out, err := f(in)
	return out, err == nil
}

// parseTree returns the maps, slices and scalars of b, or nil if b is not JSON.
func parseTree(b []byte) (tree any) {
	if json.Unmarshal(b, &tree, jsonv1.DefaultOptionsV1(), exactIntegers()) != nil {
		return nil
	}
	return tree
}

type memberSearch struct {
	changed   func() bool     // whether the stored tree now decodes to another value than at first
	converted map[string]bool // the names that the codec reads and does not write; each is tried once
}

// ignored returns the first ignored member in a part of the stored tree. again and next are that part in the other trees,
// and l is its layout, or nil.
func (s *memberSearch) ignored(l *layout, stored, again, next any) (name string, found bool) {
	elements, _ := stored.([]any)
	for i := 0; i < len(elements) && !found; i++ {
		inner, _ := l.member("") // no field has this name
		name, found = s.ignored(inner, elements[i], element(again, i), element(next, i))
	}
	object, _ := stored.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		value, kept, written := object[key], member(again, key), member(next, key)
		inner, declared := l.member(key) // with omitzero, a declared member need not be kept
		switch {
		case found || isZero(value):
		case kept != nil || declared:
			name, found = s.ignored(inner, value, kept, written)
		case isZero(written) && !s.converted[key]:
			delete(object, key)
			s.converted[key] = s.changed()
			object[key] = value
			name, found = key, !s.converted[key]
		}
	}
	return name, found
}

func element(tree any, i int) any {
	if elements, _ := tree.([]any); i < len(elements) {
		return elements[i]
	}
	return nil
}

// member returns a member of an object, or nil. Like encoding/json, it ignores the case if no name matches exactly.
func member(tree any, name string) any {
	object, _ := tree.(map[string]any)
	if value, ok := object[name]; ok {
		return value
	}
	for key, value := range object {
		if strings.EqualFold(key, name) {
			return value
		}
	}
	return nil
}

// isZero reports whether tree is what an unset field is stored as.
func isZero(tree any) bool {
	switch tree := tree.(type) {
	case []any:
		return len(tree) == 0
	case map[string]any:
		for _, value := range tree {
			object, isObject := value.(map[string]any)
			inSet := isObject && len(object) == 0 // of a map[string]struct{}, whose names are its data
			if inSet || !isZero(value) {
				return false
			}
		}
		return true
	}
	const zeroTime = "0001-01-01T00:00:00Z"
	return tree == nil || tree == false || tree == 0.0 || tree == "" || tree == zeroTime
}
