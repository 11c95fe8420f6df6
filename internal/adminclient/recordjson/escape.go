package recordjson

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape replaces control and format characters and line separators, except those in keep, with escapes that are valid in JSON.
// Invalid UTF-8 becomes U+FFFD. JSON text keeps its meaning, and needs this because encoding/json leaves DEL, C1 and
// bidirectional controls as they are.
func Escape(s, keep string) string {
	isEscaped := func(r rune) bool { return !unicode.IsGraphic(r) && !strings.ContainsRune(keep, r) }
	if !strings.ContainsFunc(s, func(r rune) bool { return (r < ' ' || r > '~') && (r == utf8.RuneError || isEscaped(r)) }) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if !isEscaped(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}
