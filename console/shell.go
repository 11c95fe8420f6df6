package console

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

// commandBytes is the size of the largest record for which a shell command is offered.
const commandBytes = 16 << 10

// shellCommand returns a command line in which neither the shell nor the program interprets the
// operands. prefix is the program with its subcommands, and flags are appended verbatim. The result
// is "" if an operand contains NUL, which no argument can.
func shellCommand(prefix string, operands []string, flags ...string) string {
	quoted := make([]string, len(operands))
	for i, o := range operands {
		if strings.Contains(o, "\x00") {
			return ""
		}
		quoted[i] = shellQuote(o)
	}
	words := slices.Concat(quoted, flags)
	if slices.ContainsFunc(operands, func(o string) bool { return strings.HasPrefix(o, "-") }) {
		words = slices.Concat(flags, []string{"--"}, quoted)
	}
	return prefix + " " + strings.Join(words, " ")
}

// shellQuote returns s as one word of visible characters. Other bytes are written in the $'...' notation
// of POSIX.1-2024, bash and zsh.
func shellQuote(s string) string {
	if s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return r >= 0x80 || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-/:", r)
	}) {
		return s
	}
	if s == "" || isLine([]byte(s)) {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	var b strings.Builder
	b.WriteString("$'")
	for _, c := range []byte(s) {
		// Escape quotes numerically too, so that a shell without this notation stays inside the
		// quotes.
		if c < ' ' || c > '~' || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String() + "'"
}

// produceCommand returns a command line that produces a record again, or "" if the record is too large.
func produceCommand(r *kgo.Record) string {
	line, flags := r.Value, []string(nil)
	switch {
	case !isLine(r.Value) || len(bytes.TrimSpace(r.Value)) == 0 || len(r.Headers) > 0 || r.Key != nil && !isLine(r.Key):
		content, err := recordjson.AppendContent(nil, r)
		if err != nil || len(content) > 4*commandBytes {
			return ""
		}
		line, flags = bytes.TrimSuffix(content, []byte("\n")), []string{"--input json"}
	case r.Key != nil:
		flags = []string{"--key=" + shellQuote(string(r.Key))}
	}
	return shellCommand(`printf '%s\n' `+shellQuote(string(line))+" | leat produce", []string{r.Topic}, flags...)
}

// isLine reports whether b is a line of text that a shell and leat produce accept unchanged.
func isLine(b []byte) bool {
	return len(b) > 0 && utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsGraphic(r) })
}
