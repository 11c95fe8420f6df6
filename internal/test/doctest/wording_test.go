package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// discouraged matches phrases that have a standard replacement: "again", "permanently", "fenced",
// "in progress" and "the user". "Anew" is not matched, because it is an exported field.
var discouraged = regexp.MustCompile(`\b(anew|(?i:for good|taken for dead|under way|he|him|his))\b`)

// TestWording checks that no Go or Markdown file contains a discouraged phrase.
func TestWording(t *testing.T) {
	testenv.Sequential(t)
	for _, ext := range []string{".go", ".md"} {
		err := walk(ext, func(path string) error {
			if filepath.Base(path) == "wording_test.go" {
				return nil
			}
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			for i, line := range strings.Split(string(text), "\n") {
				if phrase := discouragedPhrase(path, line); phrase != "" {
					t.Errorf("%s:%d: replace %q with the standard term", path, i+1, phrase)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// discouragedPhrase returns the first discouraged phrase in a line of the file at path, or "". It
// ignores JSON field names, which cannot change, and the old messages quoted in docs/upgrades.
func discouragedPhrase(path, line string) string {
	if strings.HasSuffix(filepath.ToSlash(filepath.Dir(path)), "docs/upgrades") && strings.HasPrefix(line, "| `") {
		_, line, _ = strings.Cut(line, "` | ")
	}
	line, _, _ = strings.Cut(line, "`json:")
	line = strings.NewReplacer("| `anew` |", "", `"Report.anew"`, "").Replace(line) // that field in the list of commands
	return discouraged.FindString(line)
}

func TestDiscouragedPhrase(t *testing.T) {
	for _, c := range []struct{ path, line, want string }{
		{"a.go", "// The file is read anew.", "anew"},
		{"a.md", "He is a superuser.", "He"},
		{"a.md", "the history of this header", ""},
		{"a.go", "Anew int `json:\"anew\"`", ""},
		{"../docs/upgrades/0.3.0.md", "| `a node is taken for dead` | `node fenced` |", ""},
		{"../docs/upgrades/0.3.0.md", "| `old` | `lost for good` |", "for good"},
		{"a.md", "| `a node is taken for dead` | `node fenced` |", "taken for dead"},
	} {
		if got := discouragedPhrase(c.path, c.line); got != c.want {
			t.Errorf("discouragedPhrase(%q, %q) = %q, want %q", c.path, c.line, got, c.want)
		}
	}
}
