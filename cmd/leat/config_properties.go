package main

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// readProperties returns the settings in the text of a properties file. Text that is not UTF-8 is
// Latin-1, as in Java.
func readProperties(file string, text []byte) (settings []setting, err error) {
	if !utf8.Valid(text) {
		text, err = charmap.ISO8859_1.NewDecoder().Bytes(text)
	}
	if err == nil {
		settings, err = parseProperties(text)
	}
	if err != nil {
		return nil, usagef("%s:%w", file, err)
	}
	return settings, nil
}

// parseProperties parses the java.util.Properties format in UTF-8: "name=value", "name: value" or
// "name value" lines, # and ! comments, backslash continuations, and the escapes \t, \n, \r, \f and
// \uXXXX. As in Java, the last setting of a name wins. Errors begin with the line number.
func parseProperties(text []byte) ([]setting, error) {
	const blanks = " \t\f"
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), "\n")
	var out []setting
	last := make(map[string]int) // line of the last setting, by name
	for i := 0; i < len(lines); i++ {
		at, line := i+1, strings.TrimLeft(lines[i], blanks)
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		var joined strings.Builder
		for isContinued(line) {
			joined.WriteString(line[:len(line)-1])
			if line, i = "", i+1; i < len(lines) {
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
		value := strings.TrimLeft(line[end:], blanks)
		if value != "" && (value[0] == '=' || value[0] == ':') {
			value = strings.TrimLeft(value[1:], blanks)
		}
		name, err := unescapeProperty(line[:end])
		if err == nil {
			value, err = unescapeProperty(value)
		}
		if err != nil {
			return nil, fmt.Errorf("%d: %w", at, err)
		}
		last[name] = at
		out = append(out, setting{name: name, line: at, values: []string{strings.TrimRight(value, blanks)}})
	}
	return slices.DeleteFunc(out, func(s setting) bool { return s.line != last[s.name] }), nil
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
