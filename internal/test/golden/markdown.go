package golden

import (
	"os"
	"strings"
	"testing"
)

// Section checks a generated section of a Markdown page, or rewrites it if update is true. The
// section stands between the comments <!-- COMMAND --> and <!-- end -->, where command is the one
// that rewrites it. generate receives the current section and returns the correct one.
func Section(t *testing.T, page, command string, update bool, generate func(current string) string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	start, end := "<!-- "+command+" -->\n\n", "\n<!-- end -->"
	before, rest, started := strings.Cut(string(text), start)
	current, after, ended := strings.Cut(rest, end)
	if !started || !ended {
		t.Fatalf("%s has no section between %q and %q", page, start, end)
	}
	switch want := generate(current); {
	case want == current:
	case update:
		if err := os.WriteFile(page, []byte(before+start+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("%s is out of date; run %s", page, command)
	}
}
