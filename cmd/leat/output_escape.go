package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Clients choose group ids, member ids, client ids, user names and config values, and brokers
// repeat them in error messages. None of that may control a terminal or forge a line of output.

// isUnsafe reports whether r is a control or format character, or a line separator.
func isUnsafe(r rune) bool { return !unicode.IsGraphic(r) }

func isSafe(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, isUnsafe) }

// printable returns s, as a Go string literal if it has unsafe characters.
func printable(s string) string {
	if isSafe(s) {
		return s
	}
	return strconv.QuoteToGraphic(s)
}

// escape replaces unsafe characters, except those in keep, with escapes that are valid in JSON.
func escape(s, keep string) string {
	var b strings.Builder
	for _, r := range s { // invalid UTF-8 becomes U+FFFD
		if !isUnsafe(r) || strings.ContainsRune(keep, r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// escapingWriter escapes unsafe characters other than newline and tab. JSON keeps its meaning;
// it needs this because encoding/json leaves DEL, C1 and bidirectional controls as they are.
// A write must not end inside a character.
type escapingWriter struct{ w io.Writer }

func (e escapingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(e.w, escape(string(b), "\n\t")); err != nil {
		return 0, err
	}
	return len(b), nil
}

// errorText returns the message of err, escaped. It keeps only the newlines that errors.Join
// put between errors.
func errorText(err error) string {
	var causes []error
	switch e := err.(type) {
	case *flagError:
		return nameFlags(errorText(e.err), e.dir)
	case interface{ Unwrap() []error }:
		causes = e.Unwrap()
	case interface{ Unwrap() error }:
		causes = []error{e.Unwrap()}
	}
	var b strings.Builder
	rest := err.Error()
	for i, cause := range causes {
		if cause == nil {
			continue
		}
		before, after, found := strings.Cut(rest, cause.Error())
		if !found {
			continue
		}
		if i == 0 || before != "\n" {
			before = escape(before, "")
		}
		b.WriteString(before + errorText(cause))
		rest = after
	}
	return b.String() + escape(rest, "")
}
