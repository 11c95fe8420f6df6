package keyshape

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// The shapes whose keys are not converted.
const (
	String = "string"
	JSON   = "json"
)

// Time is the shape of a time.Time, which is also its type in a tuple. A field that is a string has the type String.
const Time = "time"

// Int returns the shape of an integer of size bytes, which is also its type in a tuple.
func Int(size int, signed bool) string {
	if signed {
		return fmt.Sprintf("int%d", 8*size)
	}
	return fmt.Sprintf("uint%d", 8*size)
}

// Float returns the shape of a floating-point number of size bytes, which is also its type in a tuple.
func Float(size int) string { return fmt.Sprintf("float%d", 8*size) }

// Array returns the type of a tuple's field that is an array of size bytes.
func Array(size int) string { return fmt.Sprintf("[%d]byte", size) }

// Tuple returns the shape of a tuple. Each field is a name, a space and a type.
func Tuple(fields []string) string { return "(" + strings.Join(fields, ", ") + ")" }

// JSONOf returns the full shape of JSON keys of a type.
func JSONOf(keyType string) string { return JSON + " " + keyType }

// CutJSON splits a full shape into the shape that Parse accepts, and the type of JSON keys if it has one.
func CutJSON(full string) (shape, keyType string) {
	keyType, ok := strings.CutPrefix(full, JSON+" ")
	if !ok {
		return full, ""
	}
	return JSON, keyType
}

// Shape is a parsed shape. The zero Shape does not convert keys.
type Shape struct {
	text   string
	fields []field // nil for String and JSON; one without a name for a number or a time
}

type field struct {
	name string
	typ  string
	kind kind
	size int // in bytes; 0 for a string
}

type kind uint8

const (
	kindString kind = iota
	kindSigned
	kindUnsigned
	kindFloat
	kindTime
	kindArray
)

// Parse parses a shape. It returns the zero Shape and false for other text, such as a shape of a later version.
func Parse(text string) (Shape, bool) {
	if text == String || text == JSON {
		return Shape{text: text}, true
	}
	single, ok := parseType(text)
	if ok && single.kind != kindArray {
		return Shape{text, []field{single}}, true
	}
	list, opens := strings.CutPrefix(text, "(")
	list, closes := strings.CutSuffix(list, ")")
	if !opens || !closes {
		return Shape{}, false
	}
	s := Shape{text: text}
	for part := range strings.SplitSeq(list, ", ") {
		name, typ, _ := strings.Cut(part, " ")
		f, ok := parseType(typ)
		if !ok || !isName(name) {
			return Shape{}, false
		}
		f.name = name
		s.fields = append(s.fields, f)
	}
	return s, true
}

// isName reports whether name has only the characters of a Go identifier, so that it is safe to print.
func isName(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}

func parseType(typ string) (field, bool) {
	switch typ {
	case String:
		return field{typ: typ, kind: kindString}, true
	case Float(4):
		return field{typ: typ, kind: kindFloat, size: 4}, true
	case Float(8):
		return field{typ: typ, kind: kindFloat, size: 8}, true
	case Time:
		return field{typ: typ, kind: kindTime, size: 12}, true
	}
	for _, size := range []int{1, 2, 4, 8} {
		switch typ {
		case Int(size, true):
			return field{typ: typ, kind: kindSigned, size: size}, true
		case Int(size, false):
			return field{typ: typ, kind: kindUnsigned, size: size}, true
		}
	}
	size, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(typ, "["), "]byte"))
	return field{typ: typ, kind: kindArray, size: size}, err == nil && size >= 0 && typ == Array(size)
}

// String returns the text that s was parsed from.
func (s Shape) String() string { return s.text }

// Converts reports whether the text of a key differs from its bytes.
func (s Shape) Converts() bool { return s.fields != nil }

// Compatible reports whether a codec with one shape finds the rows of a codec with the other. The types must be the
// same, and no name may have moved to another position. A shape that Parse rejects is compatible only with itself.
//
// a is the stored shape. If it is JSON of an unknown type, b may be JSON of any type.
func Compatible(a, b string) bool {
	if shape, _ := CutJSON(b); a == JSON {
		return shape == JSON
	}
	x, _ := Parse(a)
	y, _ := Parse(b)
	switch {
	case !x.Converts() || !y.Converts():
		return a == b
	case len(x.fields) != len(y.fields):
		return false
	}
	for i, f := range x.fields {
		// (From string, To string) and (To string, From string) have the same types, but each reads the other's fields
		// swapped. Only the names tell that from a rename.
		other := y.fields[i]
		moved := f.name != other.name && slices.ContainsFunc(y.fields, func(g field) bool { return g.name == f.name })
		if f.typ != other.typ || moved {
			return false
		}
	}
	return true
}
