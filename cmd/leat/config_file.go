package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/charmap"

	"github.com/leatlog/leat/internal/admin/bytesize"
	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	// configFileBytesMax bounds the size of a config file and the expansion of its YAML aliases.
	configFileBytesMax = textfile.ConfigBytesMax
	// settingsMax bounds the number of settings. A Kafka broker has fewer than 400 properties.
	settingsMax = 2000
	// nameRunesMax and messageRunesMax bound how much of the file an error quotes.
	nameRunesMax, messageRunesMax = 200, 600
)

// setting is one entry of a config file.
type setting struct {
	name string
	flag string // the flag it sets; "" means the flag of the same name
	line int
	form settingForm
	// isYAML is set unless the setting is from a properties file.
	isYAML bool
	// values holds one scalar, the elements of a list, or name=value for each entry of a map.
	values []string
	// unset is an error only if the setting is applied.
	unset []unsetVariable
	// unexpanded is set if a YAML value has a ${ that is not a reference to a variable.
	unexpanded bool
}

type settingForm uint8

const (
	scalarSetting settingForm = iota
	listSetting
	mapSetting
	nullSetting
	otherSetting // nested
)

// applyFile sets flags from the config file, except those that are already set. The file
// is either a Kafka broker's properties file, or one YAML mapping from names to a scalar, a list or
// a map of scalars. In both formats a setting uses the flag's name or Kafka's. Errors include the
// file, line and setting name.
func (c *serveConfig) applyFile(flags *pflag.FlagSet, getenv func(string) string) error {
	file := c.file
	if file == "" {
		return nil
	}
	written, err := c.readFile(serverSettingNames(flags), getenv)
	if err != nil {
		return err
	}
	if err := checkSettingCount(file, written); err != nil {
		return err
	}
	settings, err := fromKafka(c, written, flags, getenv)
	if err != nil {
		return err
	}
	seen := make(map[string]*setting)
	for i := range settings {
		s := &settings[i]
		flag := flags.Lookup(s.flagName())
		if flag == nil || flag.Name == "config" || !isSetting(flag) {
			return s.problem(file, "unknown setting%s; use flag names without the leading dashes, or Kafka broker properties", newNearNames(flags).hint(s.name))
		}
		if first, twice := seen[flag.Name]; twice && !isRepeatable(flag) {
			return s.problem(file, "%s is already set on line %d", flag.Name, first.line)
		}
		seen[flag.Name] = s
	}
	apply, finish := c.beneath(flags)
	defer finish()
	translated := make(map[string]bool)
	for _, s := range settings {
		if err := apply(s, flags.Lookup(s.flagName())); err != nil {
			return s.problem(file, "%v", err)
		}
		translated[s.name] = true
	}
	// Some properties take effect without a flag, or besides their flags.
	for _, s := range written {
		if s.unexpanded {
			c.unexpanded = append(c.unexpanded, s)
		}
		onlyFlags := translated[s.name] && s.name != "listeners" && s.name != "controller.quorum.voters"
		if len(s.unset) > 0 && !onlyFlags && !slices.Contains(c.unused, s.name) {
			return s.problem(file, "%v", s.unset[0])
		}
	}
	return nil
}

func checkSettingCount(file string, settings []setting) error {
	if len(settings) > settingsMax {
		return usagef("config file %s has %d settings, the limit is %d", file, len(settings), settingsMax)
	}
	return nil
}

// problem returns a usageError that points to the setting. If a variable is unset, it reports that
// instead, as the likely cause.
func (s *setting) problem(file, format string, args ...any) error {
	if len(s.unset) > 0 && !slices.ContainsFunc(args, func(a any) bool { _, is := a.(unsetVariable); return is }) {
		format, args = "%v", []any{s.unset[0]}
	}
	return usagef("%s:%d: %s: %s", file, s.line, abridge(s.name, nameRunesMax), abridge(fmt.Sprintf(format, args...), messageRunesMax))
}

// abridge cuts text to at most n characters, and marks the cut.
func abridge(text string, n int) string {
	if short := fmt.Sprintf("%.*s", n, text); len(short) < len(text) {
		return short + "..."
	}
	return text
}

// isRepeatable reports whether a flag accumulates its values.
func isRepeatable(flag *pflag.Flag) bool { return flag.Value.Type() == "stringArray" }

// set assigns the setting's values to a flag.
func (s *setting) set(flags *pflag.FlagSet, flag *pflag.Flag) error {
	_, isList := flag.Value.(pflag.SliceValue)
	switch {
	case len(s.unset) > 0:
		return s.unset[0]
	case s.form == scalarSetting && flag.Value.Type() == "bool":
		return flags.Set(flag.Name, boolWord(s.values[0]))
	case s.form == scalarSetting:
		return flags.Set(flag.Name, s.values[0])
	case s.form == otherSetting && flag.Name == "listener":
		return errors.New(`must not be nested; write one dotted name for each value, such as outside.listen: ":9094"`)
	case s.form == listSetting && isList, s.form == mapSetting && isRepeatable(flag):
		for _, v := range s.values {
			if err := flags.Set(flag.Name, v); err != nil {
				return err
			}
		}
		return nil
	case isList:
		return errors.New("must be a list of plain values")
	}
	return fmt.Errorf("must be a value (%s)", flag.Value.Type())
}

// boolWord maps YAML 1.1 booleans (yes, no, on, off) to Go's.
func boolWord(s string) string {
	switch strings.ToLower(s) {
	case "yes", "on":
		return "true"
	case "no", "off":
		return "false"
	}
	return s
}

// readFile returns the settings of the config file in order.
func (c *serveConfig) readFile(names settingNames, getenv func(string) string) (settings []setting, err error) {
	file := c.file
	text, err := readConfigText(file)
	if err != nil {
		return nil, err
	}
	if isProperties(file, text) {
		return parseProperties(file, text, names)
	}
	if line := firstLine(text, func(l []byte) bool { return !utf8.Valid(l) }); line > 0 {
		return nil, usagef("%s:%d: is not UTF-8: save the file as UTF-8", file, line)
	}
	settings, err = parseYAML(file, text, names)
	if err != nil {
		return nil, err
	}
	if err := names.checkYAMLComments(file, text); err != nil {
		return nil, err
	}
	return settings, expandEnv(file, settings, getenv)
}

// readConfigText returns the decoded text of a server's or a client's config file.
func readConfigText(file string) ([]byte, error) {
	text, err := textfile.Read(file, configFileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("config file: %w", err)
	}
	if line := firstLine(text, func(l []byte) bool { return bytes.IndexByte(l, 0) >= 0 }); line > 0 {
		return nil, usagef("%s:%d: contains a NUL byte, as UTF-16 without a byte-order mark does: save the file as UTF-8", file, line)
	}
	return text, nil
}

// firstLine returns the number of the first line that matches, or 0.
func firstLine(text []byte, match func(line []byte) bool) int {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if match(line) {
			return n
		}
	}
	return 0
}

// isProperties distinguishes a Java properties file from YAML, by its extension or else by its
// first line that is not blank or a comment.
func isProperties(file string, text []byte) bool {
	switch strings.ToLower(filepath.Ext(file)) {
	case ".properties":
		return true
	case ".yaml", ".yml", ".json":
		return false
	}
	for line := range bytes.Lines(text) {
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		i := bytes.IndexAny(line, "=: \t")
		return i > 0 && line[i] == '='
	}
	return false
}

func parseYAML(file string, text []byte, names settingNames) ([]setting, error) {
	var doc yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil // empty file
	case err != nil:
		return nil, yamlError(file, err)
	}
	switch err := dec.Decode(new(yaml.Node)); {
	case errors.Is(err, io.EOF):
	case err != nil:
		return nil, yamlError(file, err)
	default:
		return nil, usagef("%s has more than one YAML document", file)
	}
	m := doc.Content[0]
	if isNull(m) {
		return nil, nil
	}
	if m.Kind == yaml.SequenceNode {
		return nil, usagef("%s:%d: must be lines of the form \"name: value\" or one JSON object, not a YAML list or JSON array", file, m.Line)
	}
	if m.Kind != yaml.MappingNode {
		return nil, usagef("%s:%d: %s", file, m.Line, adviceYAML)
	}
	var out []setting
	lines := make(map[string]int) // by name
	size := 0
	for i := 0; i+1 < len(m.Content); i += 2 {
		key, value := m.Content[i], m.Content[i+1]
		s := setting{name: key.Value, line: key.Line, isYAML: true}
		s.form, s.values = valuesOf(value)
		if err := names.checkYAMLValue(file, s, value); err != nil {
			return nil, err
		}
		if first, twice := lines[s.name]; twice {
			return nil, s.problem(file, "already set on line %d", first)
		}
		lines[s.name] = s.line
		size += len(cmp.Or(value.Alias, value).Content)
		for _, v := range s.values {
			size += len(v)
		}
		if size > 2*configFileBytesMax {
			return nil, s.problem(file, "aliases expand the file to more than %s", bytesize.Format(2*configFileBytesMax))
		}
		out = append(out, s)
	}
	return out, nil
}

const adviceYAML = `YAML needs one "name: value" on each line, with a space after the colon; a file of name=value must be named *.properties`

func yamlError(file string, err error) error {
	return usagef("%s: invalid YAML: %s; %s", file, abridge(strings.TrimPrefix(err.Error(), "yaml: "), messageRunesMax), adviceYAML)
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// valuesOf returns the form and the values of a YAML node.
func valuesOf(n *yaml.Node) (settingForm, []string) {
	isScalar := func(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && !isNull(n) }
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	var values []string
	switch {
	case isNull(n):
		return nullSetting, nil
	case isScalar(n):
		return scalarSetting, []string{n.Value}
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			switch {
			case isScalar(item):
				values = append(values, item.Value)
			case item.Kind == yaml.MappingNode && len(item.Content) == 2 && isScalar(item.Content[1]): // - retention.ms: 1000
				values = append(values, item.Content[0].Value+"="+item.Content[1].Value)
			default:
				return otherSetting, nil
			}
		}
		return listSetting, values
	case n.Kind == yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !isScalar(n.Content[i+1]) {
				return otherSetting, nil
			}
			values = append(values, n.Content[i].Value+"="+n.Content[i+1].Value)
		}
		return mapSetting, values
	}
	return otherSetting, nil
}

// splitLines splits text at \n, \r\n and \r.
func splitLines(text []byte) []string {
	return strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), "\n")
}

// parseProperties parses the java.util.Properties format: "name=value", "name: value" or "name value"
// lines, # and ! comments, backslash continuations, and the escapes \t, \n, \r, \f and \uXXXX. As in
// Java, the last setting of a name wins, and text that is not UTF-8 is Latin-1. Unlike Java, it rejects
// a line to which another setting is joined.
func parseProperties(file string, text []byte, names settingNames) (out []setting, err error) {
	if !utf8.Valid(text) {
		text, err = charmap.ISO8859_1.NewDecoder().Bytes(text)
		if err != nil {
			return nil, usagef("%s: %w", file, err)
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
			return nil, usagef("%s:%d: %w", file, at, err)
		}
		s := setting{name: name, line: at, values: []string{strings.TrimRight(value, blanks)}}
		if err := names.checkValue(file, s, raw); err != nil {
			return nil, err
		}
		last[name] = at
		out = append(out, s)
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
