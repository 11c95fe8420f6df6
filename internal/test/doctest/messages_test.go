package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// unlisted has the functions whose messages cannot be listed, with the reason.
var unlisted = map[string]string{
	"store.Errorf":      "forwards Pebble's messages",
	"replication.log":   "forwards dragonboat's messages",
	"statelog.Begin":    "logs the message of its caller, which is checked",
	"statelog.Repeated": "logs the message of its caller, which is checked",
}

// TestLogMessages checks that docs/how-to/troubleshooting.md lists every warning and error that leat logs, and only
// messages of the source, because operators search for and alert on them.
func TestLogMessages(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs", "how-to", "troubleshooting.md"))
	if err != nil {
		t.Fatal(err)
	}
	source, err := goSource()
	if err != nil {
		t.Fatal(err)
	}
	logged, listed := parseProduct(t).warnings(), make(map[string]bool)
	for _, row := range regexp.MustCompile(`(?m)^\| (?:Error|Warn|Info|Debug) \| (.*?) \|`).FindAllStringSubmatch(string(page), -1) {
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[1], -1) {
			listed[m[1]] = true
			// "... panicked" messages are built from the callback's name.
			if logged[m[1]] == "" && !strings.Contains(source, `"`+m[1]+`"`) && !strings.Contains(source, `"`+strings.TrimSuffix(m[1], " panicked")+`"`) {
				t.Errorf("docs/how-to/troubleshooting.md: nothing logs %q", m[1])
			}
		}
	}
	if len(logged) == 0 {
		t.Error("found no log message in the source")
	}
	for message, where := range logged {
		if message == variablePart {
			t.Errorf("%s: cannot determine the message; use a constant, or add the function to unlisted", where)
		} else if !listed[message] {
			t.Errorf("%s: docs/how-to/troubleshooting.md has no row for `%s`", where, message)
		}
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
