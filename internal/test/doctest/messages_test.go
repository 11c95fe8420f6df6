package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestLogMessages checks that every log message listed in docs/how-to/troubleshooting.md occurs verbatim in
// the source, because operators search for and alert on them.
func TestLogMessages(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs", "how-to", "troubleshooting.md"))
	if err != nil {
		t.Fatal(err)
	}
	source, err := goSource()
	if err != nil {
		t.Fatal(err)
	}
	messages := 0
	for _, row := range regexp.MustCompile(`(?m)^\| (?:Error|Warn|Info|Debug) \| (.*?) \|`).FindAllStringSubmatch(string(page), -1) {
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[1], -1) {
			messages++
			// "... panicked" messages are built from the callback's name.
			if !strings.Contains(source, `"`+m[1]+`"`) && !strings.Contains(source, `"`+strings.TrimSuffix(m[1], " panicked")+`"`) {
				t.Errorf("docs/how-to/troubleshooting.md: nothing logs %q", m[1])
			}
		}
	}
	if messages == 0 {
		t.Error("docs/how-to/troubleshooting.md lists no message")
	}
}

// TestErrorMessages checks that every error text listed in docs/how-to/troubleshooting.md occurs in the
// source.
func TestErrorMessages(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs", "how-to", "troubleshooting.md"))
	if err != nil {
		t.Fatal(err)
	}
	source, err := goSource()
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(string(page), -1)
	if len(rows) == 0 {
		t.Error("docs/how-to/troubleshooting.md lists no error")
	}
	for _, row := range rows {
		for text := range strings.SplitSeq(row[1], "`, `") {
			if !strings.Contains(source, `"`+text) {
				t.Errorf("docs/how-to/troubleshooting.md: no error starts with %q", text)
			}
		}
	}
}

// goSource returns the module's non-test source.
func goSource() (string, error) {
	var all strings.Builder
	err := walk(".go", func(path string) error {
		if strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	return all.String(), err
}
