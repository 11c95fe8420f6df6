package keyshape

import "bytes"

// AppendString appends s to b as a tuple stores a string, so that the result is no prefix of another.
func AppendString(b, s []byte) []byte {
	for {
		part, rest, hasZero := bytes.Cut(s, []byte{0})
		b = append(b, part...)
		if !hasZero {
			return append(b, stringEnd...)
		}
		b, s = append(b, stringZero...), rest
	}
}

// ParseString is the inverse of AppendString. It returns false unless b is exactly one string.
func ParseString(b []byte) (s []byte, ok bool) {
	_, rest, ok := field{kind: kindString}.cut(b)
	if !ok || len(rest) > 0 {
		return nil, false
	}
	escaped := b[:len(b)-len(stringEnd)]
	return bytes.ReplaceAll(escaped, []byte(stringZero), []byte{0}), true
}
