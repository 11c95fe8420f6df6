package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

const (
	// configFileBytesMax bounds what is read of a config file, and what its YAML aliases expand to.
	configFileBytesMax = 1 << 20
	// settingsMax bounds its settings. A Kafka broker has fewer than 400 properties.
	settingsMax = 2000
	// nameRunesMax and messageRunesMax bound what an error repeats of it.
	nameRunesMax, messageRunesMax = 200, 600
)

// setting is what a config file says under one name.
type setting struct {
	name string
	flag string // that it is for; "": the one of its name
	line int
	form settingForm
	// values are one scalar, the elements of a list, or name=value of each line of a map.
	values []string
}

type settingForm uint8

const (
	scalarSetting settingForm = iota
	listSetting
	mapSetting
	nullSetting
	otherSetting // nested
)

// applyConfigFile gives the flags that a config file names the values that it has, but for those
// that were set on the command line. The file is YAML, one mapping of names to a value, a list or
// a map of values, or the properties file of a Kafka broker; in both a setting has the name of its
// flag or the one that Kafka gives it. Errors name the file, the line and the name.
func applyConfigFile(c *serveConfig, flags *pflag.FlagSet) error {
	file := c.file
	settings, err := readConfigFile(file)
	if err != nil {
		return err
	}
	if len(settings) > settingsMax {
		return usagef("the config file %s has %d settings, the limit is %d", file, len(settings), settingsMax)
	}
	if settings, err = fromKafka(c, settings, flags); err != nil {
		return err
	}
	seen := make(map[string]*setting)
	for i := range settings {
		s := &settings[i]
		flag := flags.Lookup(s.flagName())
		if flag == nil || flag.Name == "config" || flag.Name == "help" {
			return s.problem(file, "there is no such setting%s; the settings are the flags without their dashes, and Kafka's of a broker", newNearNames(flags).hint(s.name))
		}
		if first, twice := seen[flag.Name]; twice && !isRepeatable(flag) {
			return s.problem(file, "%s is set in line %d already", flag.Name, first.line)
		}
		seen[flag.Name] = s
	}
	changed := make(map[string]bool) // on the command line
	flags.VisitAll(func(f *pflag.Flag) { changed[f.Name] = f.Changed })
	for i := range settings {
		s := &settings[i]
		if flag := flags.Lookup(s.flagName()); !changed[flag.Name] {
			if err := s.set(flags, flag); err != nil {
				return s.problem(file, "%v", err)
			}
		}
	}
	return nil
}

// problem is an error about a setting.
func (s *setting) problem(file, format string, args ...any) error {
	return usagef("%s:%d: %s: %s", file, s.line, abridge(s.name, nameRunesMax), abridge(fmt.Sprintf(format, args...), messageRunesMax))
}

// abridge cuts text to at most n characters, and marks the cut.
func abridge(text string, n int) string {
	if short := fmt.Sprintf("%.*s", n, text); len(short) < len(text) {
		return short + "..."
	}
	return text
}

// isRepeatable tells of a flag whose values add up.
func isRepeatable(flag *pflag.Flag) bool { return flag.Value.Type() == "stringArray" }

// set gives a flag the setting's values.
func (s *setting) set(flags *pflag.FlagSet, flag *pflag.Flag) error {
	_, isList := flag.Value.(pflag.SliceValue)
	switch {
	case s.form == scalarSetting && flag.Value.Type() == "bool":
		return flags.Set(flag.Name, boolWord(s.values[0]))
	case s.form == scalarSetting:
		return flags.Set(flag.Name, s.values[0])
	case (s.form == otherSetting || s.form == nullSetting) && isList:
		return errors.New("must be a list of plain values")
	case s.form == listSetting && isList, s.form == mapSetting && isRepeatable(flag):
		for _, v := range s.values {
			if err := flags.Set(flag.Name, v); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("must be a value (%s)", flag.Value.Type())
}

// boolWord returns what Go calls the words for yes and no that YAML has had.
func boolWord(s string) string {
	switch strings.ToLower(s) {
	case "yes", "on":
		return "true"
	case "no", "off":
		return "false"
	}
	return s
}

// readConfigFile returns what the file says, in its order.
func readConfigFile(file string) ([]setting, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, fmt.Errorf("the config file: %w", err)
	}
	text, err := io.ReadAll(io.LimitReader(f, configFileBytesMax+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("the config file: %w", err)
	}
	if len(text) > configFileBytesMax {
		return nil, usagef("the config file %s is larger than %s", file, formatBytes(configFileBytesMax))
	}
	properties := isProperties(file, text)
	if text, err = decodeText(text, properties); err != nil {
		return nil, usagef("%s:%w", file, err)
	}
	if !properties {
		return parseYAML(file, text)
	}
	settings, err := parseProperties(text)
	if err != nil {
		return nil, usagef("%s:%w", file, err)
	}
	return settings, nil
}

// isProperties tells a file of Java's properties from YAML: by its name, else by the first line
// that says something.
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

func parseYAML(file string, text []byte) ([]setting, error) {
	var doc yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil // it is empty
	case err != nil:
		return nil, yamlError(file, text, err)
	}
	switch err := dec.Decode(new(yaml.Node)); {
	case errors.Is(err, io.EOF):
	case err != nil:
		return nil, yamlError(file, text, err)
	default:
		return nil, usagef("%s has more than one YAML document", file)
	}
	m := doc.Content[0]
	if isNull(m) {
		return nil, nil
	}
	if m.Kind != yaml.MappingNode {
		return nil, usagef("%s:%d: must be lines of the form \"name: value\"", file, m.Line)
	}
	var out []setting
	lines := make(map[string]int) // by name
	size := 0
	for i := 0; i+1 < len(m.Content); i += 2 {
		key, value := m.Content[i], m.Content[i+1]
		s := setting{name: key.Value, line: key.Line}
		s.form, s.values = valuesOf(value)
		if first, twice := lines[s.name]; twice {
			return nil, s.problem(file, "is set in line %d already", first)
		}
		lines[s.name] = s.line
		size += len(cmp.Or(value.Alias, value).Content)
		for _, v := range s.values {
			size += len(v)
		}
		if size > 2*configFileBytesMax {
			return nil, s.problem(file, "aliases expand the file to more than %s", formatBytes(2*configFileBytesMax))
		}
		out = append(out, s)
	}
	return out, nil
}

// yamlError says in which line the text stops to be YAML; the parser tells where the mapping
// begins, or counts from 0.
func yamlError(file string, text []byte, err error) error {
	msg := strings.TrimPrefix(err.Error(), "yaml: ")
	if line, rest, ok := strings.Cut(msg, ": "); ok && strings.HasPrefix(line, "line ") {
		msg = rest
	}
	lines := bytes.SplitAfter(text, []byte("\n"))
	msg = abridge(msg, messageRunesMax)
	if len(lines) > yamlErrorLinesMax || len(lines)*len(text) > yamlErrorBytesMax {
		return usagef("%s: this is not YAML: %s", file, msg)
	}
	bad := len(lines) // behind the longest beginning that is YAML
	for end := len(text); bad > 1; bad-- {
		end -= len(lines[bad-1])
		if yaml.Unmarshal(text[:end], new(yaml.Node)) == nil {
			break
		}
	}
	return usagef("%s:%d: this is not YAML, here or in the line before: %s: %q", file, bad, msg, abridge(string(bytes.TrimSpace(lines[bad-1])), nameRunesMax))
}

// These bound the work of yamlError, which parses the text once for each line.
const (
	yamlErrorLinesMax = 1000
	yamlErrorBytesMax = 4 << 20
)

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// valuesOf returns what a value of the file's mapping says.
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
