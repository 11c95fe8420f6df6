package settings

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/base/textfile"
)

// ReadFile returns the settings of the config file in order.
func ReadFile(file string, names Names, getenv func(string) string) (settings []Setting, err error) {
	text, err := ReadText(file)
	if err != nil {
		return nil, err
	}
	if isProperties(file, text) {
		return ParseProperties(file, text, names)
	}
	if line := firstLine(text, func(l []byte) bool { return !utf8.Valid(l) }); line > 0 {
		return nil, cli.Usagef("%s:%d: is not UTF-8: save the file as UTF-8", file, line)
	}
	settings, err = parseYAML(file, text, names)
	if err != nil {
		return nil, err
	}
	if err := names.checkYAMLComments(file, text); err != nil {
		return nil, err
	}
	return settings, ExpandEnv(file, settings, getenv)
}

// ReadText returns the decoded text of a server's or a client's config file.
func ReadText(file string) ([]byte, error) {
	text, err := textfile.Read(file, FileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("config file: %w", err)
	}
	if line := firstLine(text, func(l []byte) bool { return bytes.IndexByte(l, 0) >= 0 }); line > 0 {
		return nil, cli.Usagef("%s:%d: contains a NUL byte, as UTF-16 without a byte-order mark does: save the file as UTF-8", file, line)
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

// splitLines splits text at \n, \r\n and \r.
func splitLines(text []byte) []string {
	return strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), "\n")
}
