package settings

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/base/bytesize"
)

func parseYAML(file string, text []byte, names Names) ([]Setting, error) {
	settings, err := decodeYAML(file, text, names)
	if err == nil {
		return settings, nil
	}
	return nil, blameInvisible(file, text, err, func(changed []byte) error {
		_, err := decodeYAML(file, changed, names)
		return err
	})
}

func decodeYAML(file string, text []byte, names Names) ([]Setting, error) {
	var doc yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil // empty file
	case err != nil:
		return nil, yamlError(file, text, err)
	}
	switch err := dec.Decode(new(yaml.Node)); {
	case errors.Is(err, io.EOF):
	case err != nil:
		return nil, yamlError(file, text, err)
	default:
		return nil, cli.Usagef("%s has more than one YAML document", file)
	}
	m := doc.Content[0]
	if isNull(m) {
		return nil, nil
	}
	if m.Kind == yaml.SequenceNode {
		return nil, cli.Usagef("%s:%d: must be lines of the form \"name: value\" or one JSON object, not a YAML list or JSON array", file, m.Line)
	}
	if m.Kind != yaml.MappingNode {
		return nil, cli.Usagef("%s:%d: %s", file, m.Line, cmp.Or(adviseYAML(text), adviceYAML))
	}
	var out []Setting
	lines := make(map[string]int) // by name
	size := 0
	for i := 0; i+1 < len(m.Content); i += 2 {
		key, value := m.Content[i], m.Content[i+1]
		s := Setting{Name: key.Value, Line: key.Line, IsYAML: true}
		s.Form, s.Values = valuesOf(value)
		if strings.ContainsFunc(s.Name, isInvisible) { // as in a line that is indented with no-break spaces
			return nil, s.Problem(file, "has an invisible character in its name")
		}
		if err := names.checkYAMLValue(file, s, value); err != nil {
			return nil, err
		}
		if first, twice := lines[s.Name]; twice {
			return nil, s.Problem(file, "already set on line %d", first)
		}
		lines[s.Name] = s.Line
		size += len(cmp.Or(value.Alias, value).Content)
		for _, v := range s.Values {
			size += len(v)
		}
		if size > 2*FileBytesMax {
			return nil, s.Problem(file, "aliases expand the file to more than %s", bytesize.Format(2*FileBytesMax))
		}
		out = append(out, s)
	}
	return out, nil
}

const adviceYAML = `YAML needs one "name: value" on each line`

// yamlMistakes has the lines that adviceYAML is about, each with the rest of that advice.
var yamlMistakes = []struct {
	line   *regexp.Regexp
	advice string
}{
	{regexp.MustCompile(`(?m)^ *[\w.-]+ *=`), "; a file of name=value must be named *.properties"},
	{regexp.MustCompile(`(?m)^ *[\w.-]+:\S`), ", with a space after the colon"},
	{regexp.MustCompile(`(?m)^ *[\w.-]+: [^"'#\[{\n]*: `), `; quote a value that contains ": "`},
}

// adviseYAML returns the advice for a mistake in text, or "" if text has none of yamlMistakes.
func adviseYAML(text []byte) string {
	for _, m := range yamlMistakes {
		if m.line.Match(text) {
			return adviceYAML + m.advice
		}
	}
	return ""
}

func yamlError(file string, text []byte, err error) error {
	message := Abridge(strings.TrimPrefix(err.Error(), "yaml: "), MessageRunesMax)
	if advice := adviseYAML(text); advice != "" {
		message += "; " + advice
	}
	return cli.Usagef("%s: invalid YAML: %s", file, message)
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// valuesOf returns the form and the values of a YAML node.
func valuesOf(n *yaml.Node) (Form, []string) {
	isScalar := func(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && !isNull(n) }
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	var values []string
	switch {
	case isNull(n):
		return Null, nil
	case isScalar(n):
		return Scalar, []string{n.Value}
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			switch {
			case isScalar(item):
				values = append(values, item.Value)
			case item.Kind == yaml.MappingNode && len(item.Content) == 2 && isScalar(item.Content[1]): // - retention.ms: 1000
				values = append(values, item.Content[0].Value+"="+item.Content[1].Value)
			default:
				return Other, nil
			}
		}
		return List, values
	case n.Kind == yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !isScalar(n.Content[i+1]) {
				return Other, nil
			}
			values = append(values, n.Content[i].Value+"="+n.Content[i+1].Value)
		}
		return Map, values
	}
	return Other, nil
}
