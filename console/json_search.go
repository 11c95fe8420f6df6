package console

import (
	"bytes"
	"encoding/hex"
	"iter"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A JSON search scans the bytes of a value without decoding it: Go values would take up to a
// hundred times as much memory.

const (
	jsonSpace = " \t\r\n"
	// searchWindowBytes is how much of a value is unescaped at a time.
	searchWindowBytes = 16 << 10
)

// anyJSONAt reports whether a value at a path in valid JSON matches. A name may contain dots, so .http.status leads
// into both {"http":{"status":200}} and {"http.status":200}.
func anyJSONAt(b []byte, path string, match func([]byte) bool) bool {
	if path == "" {
		return match(b)
	}
	for name, child := range jsonChildren(b) {
		rest, ok := cutUnescaped(path[1:], name)
		if ok && (rest == "" || rest[0] == '.') && anyJSONAt(child, rest, match) {
			return true
		}
	}
	return false
}

// jsonHas reports whether valid JSON is text, or is an array with such an element. A string needs no quotes.
func jsonHas(b []byte, text string) bool {
	is := func(v []byte) bool {
		if v[0] != '"' || string(v) == text {
			return string(v) == text
		}
		rest, ok := cutUnescaped(text, v[1:len(v)-1])
		return ok && rest == ""
	}
	if b[0] == '[' {
		for _, element := range jsonChildren(b) {
			if is(element) {
				return true
			}
		}
	}
	return is(b)
}

// jsonChildren yields the fields of valid JSON with their escaped names, or its elements with their indexes.
// A name is valid until the next one.
func jsonChildren(b []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		var name, value []byte
		for i, rest := 0, b[1:]; looksLikeJSON(b); i++ {
			if b[0] == '{' {
				name, rest = cutJSON(bytes.TrimLeft(rest, ","+jsonSpace))
				name = bytes.TrimSuffix(bytes.TrimPrefix(name, []byte(`"`)), []byte(`"`))
			} else {
				name = strconv.AppendInt(name[:0], int64(i), 10)
			}
			value, rest = cutJSON(bytes.TrimLeft(rest, ",:"+jsonSpace))
			if len(value) == 0 || !yield(name, value) {
				return
			}
		}
	}
}

// cutJSON splits b after its first value, without validating it. The value is empty at a closing bracket.
func cutJSON(b []byte) (value, rest []byte) {
	b = bytes.TrimLeft(b, jsonSpace)
	if len(b) == 0 || !strings.ContainsRune(`{["`, rune(b[0])) {
		if i := bytes.IndexAny(b, ",]}"+jsonSpace); i >= 0 {
			return b[:i], b[i:]
		}
		return b, nil
	}
	depth, quoted := 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth--
		}
		if depth == 0 && !quoted {
			return b[:i+1], b[i+1:]
		}
	}
	return b, nil
}

// cutUnescaped is strings.CutPrefix for the prefix b, which is the content of a valid JSON string.
func cutUnescaped(s string, b []byte) (rest string, ok bool) {
	for len(b) > 0 {
		r, n := nextJSONRune(b)
		want, size := utf8.DecodeRuneInString(s)
		if size == 0 || r != want {
			return "", false
		}
		b, s = b[n:], s[size:]
	}
	return s, true
}

// containsUnescaped reports whether valid JSON, or the content of a string in it, contains text once its
// escapes are decoded.
func containsUnescaped(b, text []byte) bool {
	if len(text) == 0 || bytes.IndexByte(b, '\\') < 0 {
		return bytes.Contains(b, text)
	}
	size := min(searchWindowBytes+2*len(text), len(b))
	window := make([]byte, 0, size+utf8.UTFMax)
	for len(b) > 0 {
		r, n := nextJSONRune(b)
		window, b = utf8.AppendRune(window, r), b[n:]
		if len(window) < searchWindowBytes+2*len(text) {
			continue
		}
		if bytes.Contains(window, text) {
			return true
		}
		window = append(window[:0], window[len(window)-len(text):]...)
	}
	return bytes.Contains(window, text)
}

// nextJSONRune decodes the character or escape that valid JSON text begins with.
func nextJSONRune(b []byte) (r rune, size int) {
	if b[0] != '\\' {
		return utf8.DecodeRune(b)
	}
	if i := strings.IndexByte(`"\/bfnrt`, b[1]); i >= 0 {
		return rune("\"\\/\b\f\n\r\t"[i]), 2
	}
	r = utf16Escape(b)
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	r = utf16.DecodeRune(r, utf16Escape(b[6:]))
	if r != utf8.RuneError {
		return r, 12
	}
	return r, 6
}

// utf16Escape returns the code unit of the \uXXXX that b begins with, or utf8.RuneError.
func utf16Escape(b []byte) rune {
	var unit [2]byte
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return utf8.RuneError
	}
	if _, err := hex.Decode(unit[:], b[2:6]); err != nil {
		return utf8.RuneError
	}
	return rune(unit[0])<<8 | rune(unit[1])
}
