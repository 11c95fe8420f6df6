package cli

import (
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

// isUnsafe reports whether r is a control or format character, or a line separator.
func isUnsafe(r rune) bool { return !unicode.IsGraphic(r) }

func IsSafe(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, isUnsafe) }

// Printable returns s, as a Go string literal if it has unsafe characters.
func Printable(s string) string {
	if IsSafe(s) {
		return s
	}
	return strconv.QuoteToGraphic(s)
}

// Escape is short for recordjson.Escape.
func Escape(s, keep string) string { return recordjson.Escape(s, keep) }

// EscapingWriter escapes unsafe characters other than newline and tab. A write must not end inside a character.
type EscapingWriter struct{ W io.Writer }

func (e EscapingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(e.W, Escape(string(b), "\n\t")); err != nil {
		return 0, err
	}
	return len(b), nil
}
