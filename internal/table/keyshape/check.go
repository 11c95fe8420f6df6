package keyshape

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// Restricts reports whether Check rejects any key.
func (s Shape) Restricts() bool { return s.Converts() || s.text == JSON }

// Check returns an error unless a codec with the shape can have written key. The error omits the key, which may be
// personal data. Passing proves little: any eight bytes of text are also an int64.
func (s Shape) Check(key []byte) error {
	ok := s.text != JSON || json.Valid(key)
	rest := key
	for i := 0; ok && i < len(s.fields); i++ {
		_, rest, ok = s.fields[i].cut(rest)
	}
	if !ok || s.Converts() && len(rest) > 0 {
		return fmt.Errorf("the key does not have the table's key shape %s: encode it with the table's key codec", s)
	}
	return nil
}

// HasField reports whether a key has a field with the name and, unless value is empty, with that value.
func (s Shape) HasField(key []byte, name, value string) bool {
	for _, f := range s.fields {
		got, rest, ok := f.cut(key)
		if !ok {
			return false
		}
		if f.name == name {
			want, ok := f.append(nil, value)
			return value == "" || ok && bytes.Equal(got, want)
		}
		key = rest
	}
	return false
}

// cut splits b after the field, and reports whether the field is well-formed.
func (f field) cut(b []byte) (encoded, rest []byte, ok bool) {
	size := f.size
	if f.kind == kindString {
		escaped, _, _ := bytes.Cut(b, []byte(stringEnd))
		if bytes.Count(escaped, []byte{0}) != bytes.Count(escaped, []byte(stringZero)) {
			return nil, nil, false
		}
		size = len(escaped) + len(stringEnd)
	}
	if len(b) < size || f.kind == kindTime && bigEndian(b[8:size]) >= 1e9 {
		return nil, nil, false
	}
	if f.kind == kindFloat { // neither NaN nor -0 is ever written
		again, _ := AppendFloat(nil, DecodeFloat(b[:size]), size)
		return b[:size], b[size:], bytes.Equal(again, b[:size])
	}
	return b[:size], b[size:], true
}
