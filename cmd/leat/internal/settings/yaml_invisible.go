package settings

import (
	"bytes"
	"sort"
	"unicode"
	"unicode/utf8"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// isInvisible reports whether an editor shows r as nothing, or like a space that it is not.
func isInvisible(r rune) bool {
	isOrdinary := r == ' ' || r == '\n' || r == '\r'
	return !isOrdinary && unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf)
}

// asItLooks returns text with spaces for invisible characters that look like one, and without the others.
func asItLooks(text []byte) []byte {
	return bytes.Map(func(r rune) rune {
		switch {
		case !isInvisible(r):
			return r
		case unicode.IsSpace(r):
			return ' '
		}
		return -1
	}, text)
}

// blameInvisible returns an error that names the invisible character that has caused failure, which parse returned for
// text. It returns failure if that remains without such characters: a tab in a comment, for example, is harmless.
func blameInvisible(file string, text []byte, failure error, parse func([]byte) error) error {
	var positions []int
	for i, r := range string(text) {
		if isInvisible(r) {
			positions = append(positions, i)
		}
	}
	// The culprit is the first character whose replacement, with that of all earlier ones, changes the outcome.
	n := sort.Search(len(positions), func(n int) bool {
		_, size := utf8.DecodeRune(text[positions[n]:])
		end := positions[n] + size
		err := parse(append(asItLooks(text[:end]), text[end:]...))
		return err == nil || err.Error() != failure.Error()
	})
	if n == len(positions) {
		return failure
	}
	r, _ := utf8.DecodeRune(text[positions[n]:])
	line := len(splitLines(text[:positions[n]]))
	if r == '\t' {
		return cli.Usagef("%s:%d: invalid YAML: a tab is not allowed here; replace it by spaces", file, line)
	}
	return cli.Usagef("%s:%d: invalid YAML: the invisible character %U is not allowed here; delete it, or replace it by a space",
		file, line, r)
}
