package console

import (
	"bytes"
	"encoding/hex"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// A JSON search scans the bytes of a value without decoding it: Go values would take up to a
// hundred times as much memory.

const (
	// searchWindowBytes is how much of a value is unescaped at a time.
	searchWindowBytes = 16 << 10
)

// anyJSONAt reports whether a value at a path in valid JSON matches. A name may contain dots, so .http.status leads
// into both {"http":{"status":200}} and {"http.status":200}.
func anyJSONAt(v gjson.Result, path string, match func(gjson.Result) bool) (found bool) {
	if path == "" {
		return match(v)
	}
	if v.Type != gjson.JSON {
		return false
	}
	v.ForEach(func(name, child gjson.Result) bool { // the name of an element is its index
		rest, ok := strings.CutPrefix(path[1:], name.String())
		found = ok && (rest == "" || rest[0] == '.') && anyJSONAt(child, rest, match)
		return !found
	})
	return found
}

// jsonHas reports whether valid JSON is text, or is an array with such an element. A string needs no quotes.
func jsonHas(v gjson.Result, text string) bool {
	is := func(v gjson.Result) bool { return v.Raw == text || v.Type == gjson.String && v.Str == text }
	found := is(v)
	if !found && v.IsArray() {
		v.ForEach(func(_, element gjson.Result) bool {
			found = is(element)
			return !found
		})
	}
	return found
}

// containsUnescaped reports whether b contains text once the escapes of JSON are decoded. b need not be JSON.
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

// nextJSONRune decodes the character or escape that b begins with. A backslash that starts no escape is a character.
func nextJSONRune(b []byte) (r rune, size int) {
	if b[0] != '\\' || len(b) == 1 {
		return utf8.DecodeRune(b)
	}
	if i := strings.IndexByte(`"\/bfnrt`, b[1]); i >= 0 {
		return rune("\"\\/\b\f\n\r\t"[i]), 2
	}
	r, ok := utf16Escape(b)
	if !ok {
		return '\\', 1
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	low, _ := utf16Escape(b[6:])
	r = utf16.DecodeRune(r, low)
	if r != utf8.RuneError {
		return r, 12
	}
	return r, 6
}

// utf16Escape returns the code unit of the \uXXXX that b begins with, or 0 and false.
func utf16Escape(b []byte) (rune, bool) {
	var unit [2]byte
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return 0, false
	}
	if _, err := hex.Decode(unit[:], b[2:6]); err != nil {
		return 0, false
	}
	return rune(unit[0])<<8 | rune(unit[1]), true
}
