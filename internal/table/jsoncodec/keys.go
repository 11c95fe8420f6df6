package jsoncodec

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

// KeyType describes what determines the bytes of a T, such as {user string, day number omitempty}. Topics store the text, so
// it never changes for a type.
func (c *Codec[T]) KeyType() string { return c.survey.root.describe(nil, false) }

// ValueType is like KeyType, but also tells apart the types that JSON writes alike, such as int and float64. Aggregates store
// a checksum of the text.
func (c *Codec[T]) ValueType() string { return c.survey.root.describe(nil, true) }

func (l *layout) describe(enclosing []*layout, exact bool) string {
	if slices.Contains(enclosing, l) {
		return "recursive"
	}
	enclosing = append(enclosing, l)
	switch kind := l.Type.Kind(); {
	case l.Type == reflect.TypeFor[time.Time]():
		return "time"
	case l.encodesItself && exact:
		return l.Type.String()
	case l.encodesItself:
		return "custom"
	case kind == reflect.Pointer && exact:
		return "*" + l.elem.describe(enclosing, exact)
	case kind == reflect.Pointer:
		return l.elem.describe(enclosing, exact)
	case kind == reflect.Slice && l.elem.Type.Kind() == reflect.Uint8:
		return "bytes"
	case kind == reflect.Slice:
		return "[]" + l.elem.describe(enclosing, exact)
	case kind == reflect.Array:
		return fmt.Sprintf("[%d]%s", l.Type.Len(), l.elem.describe(enclosing, exact))
	case kind == reflect.Map && exact:
		return fmt.Sprintf("map[%v]%s", l.Type.Key().Kind(), l.elem.describe(enclosing, exact))
	case kind == reflect.Map:
		return "map " + l.elem.describe(enclosing, exact)
	case kind == reflect.Struct:
		var members []string
		for _, f := range l.members {
			members = append(members, strings.TrimSpace(f.name+" "+f.layout.describe(enclosing, exact)+" "+f.options))
		}
		return "{" + strings.Join(members, ", ") + "}"
	case exact, kind == reflect.String, kind == reflect.Bool, kind == reflect.Interface:
		return kind.String()
	}
	return "number"
}

// Up to Go 1.26, encoding/json wrote each byte of invalid UTF-8 as escapedReplacement. That decodes to U+FFFD, which is
// encoded as replacement. So a key that has this character can be stored under several spellings.
const (
	replacement        = "\ufffd"
	escapedReplacement = `\ufffd`
)

// SpellingPrefixes returns prefixes with which all spellings of an encoded key start, in descending order. It returns nil if
// the key has only one spelling.
func SpellingPrefixes(key []byte) [][]byte {
	start, _, found := bytes.Cut(key, []byte(replacement))
	if !found {
		return nil
	}
	return [][]byte{slices.Concat(start, []byte(replacement)), slices.Concat(start, []byte(escapedReplacement))}
}

// IsSpelling reports whether stored is a spelling of an encoded key.
func IsSpelling(stored, key []byte) bool {
	const escapedBackslash = `\\`
	return bytes.Equal(stored, key) ||
		strings.NewReplacer(escapedBackslash, escapedBackslash, escapedReplacement, replacement).Replace(string(stored)) == string(key)
}
