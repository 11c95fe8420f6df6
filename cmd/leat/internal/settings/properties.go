package settings

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// ParseProperties parses the java.util.Properties format: "name=value", "name: value" or "name value"
// lines, # and ! comments, backslash continuations, and the escapes \t, \n, \r, \f and \uXXXX. As in
// Java, the last setting of a name wins, and text that is not UTF-8 is Latin-1. Unlike Java, it rejects
// a line to which another setting is joined.
func ParseProperties(file string, text []byte, names Names) (out []Setting, err error) {
	if !utf8.Valid(text) {
		text, err = charmap.ISO8859_1.NewDecoder().Bytes(text)
		if err != nil {
			return nil, cli.Usagef("%s: %w", file, err)
		}
	}
	const blanks = " \t\f"
	lines := splitLines(text)
	last := make(map[string]int) // line of the last setting, by name
	for i := 0; i < len(lines); i++ {
		at, line := i+1, strings.TrimLeft(lines[i], blanks)
		if line == "" {
			continue
		}
		if line[0] == '#' || line[0] == '!' {
			if err := names.checkComment(file, at, line); err != nil {
				return nil, err
			}
			continue
		}
		var joined strings.Builder
		for isContinued(line) {
			joined.WriteString(line[:len(line)-1])
			line, i = "", i+1
			if i < len(lines) {
				line = strings.TrimLeft(lines[i], blanks)
			}
		}
		line = joined.String() + line
		end := 0 // end of the name
		for end < len(line) && !strings.ContainsRune("=:"+blanks, rune(line[end])) {
			if line[end] == '\\' {
				end++
			}
			end++
		}
		end = min(end, len(line))
		raw := strings.TrimLeft(line[end:], blanks)
		if raw != "" && (raw[0] == '=' || raw[0] == ':') {
			raw = strings.TrimLeft(raw[1:], blanks)
		}
		name, nameErr := unescapeProperty(line[:end])
		value, valueErr := unescapeProperty(raw)
		if err := cmp.Or(nameErr, valueErr); err != nil {
			return nil, cli.Usagef("%s:%d: %w", file, at, err)
		}
		s := Setting{Name: name, Line: at, Values: []string{strings.TrimRight(value, blanks)}}
		if err := names.checkValue(file, s, raw); err != nil {
			return nil, err
		}
		last[name] = at
		out = append(out, s)
	}
	return slices.DeleteFunc(out, func(s Setting) bool { return s.Line != last[s.Name] }), nil
}

// isContinued reports whether line ends in an unescaped backslash.
func isContinued(line string) bool {
	return (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1
}

func unescapeProperty(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}
	var out bytes.Buffer
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' || i+1 == len(s) {
			out.WriteByte(s[i])
			continue
		}
		i++
		if k := strings.IndexByte("tnrf", s[i]); k >= 0 {
			out.WriteByte("\t\n\r\f"[k])
			continue
		}
		if s[i] != 'u' {
			out.WriteByte(s[i])
			continue
		}
		var units []uint16 // a character may be a surrogate pair
		for i--; strings.HasPrefix(s[i:], `\u`); i += 6 {
			n, err := strconv.ParseUint(s[i+2:min(i+6, len(s))], 16, 16)
			if err != nil || i+6 > len(s) {
				return "", fmt.Errorf(`%q must have four hexadecimal digits after \u`, s[i:min(i+6, len(s))])
			}
			units = append(units, uint16(n))
		}
		i--
		out.WriteString(string(utf16.Decode(units)))
	}
	return out.String(), nil
}
