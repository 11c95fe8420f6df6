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
				if phrase := discouragedPhrase(line); phrase != "" {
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

// discouragedPhrase returns the first discouraged phrase in a line, or "". It
// ignores JSON field names, which cannot change.
func discouragedPhrase(line string) string {
	line, _, _ = strings.Cut(line, "`json:")
	line = strings.NewReplacer("| `anew` |", "", `"Report.anew"`, "").Replace(line) // that field in the list of commands
	return discouraged.FindString(line)
}

func TestDiscouragedPhrase(t *testing.T) {
	for line, want := range map[string]string{
		"// The file is read anew.":  "anew",
		"He is a superuser.":         "He",
		"the history of this header": "",
		"Anew int `json:\"anew\"`":   "",
		"a node is taken for dead":   "taken for dead",
	} {
		if got := discouragedPhrase(line); got != want {
			t.Errorf("discouragedPhrase(%q) = %q, want %q", line, got, want)
		}
	}
}
