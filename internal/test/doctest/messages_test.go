package doctest

import (
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/golden"
)

var update = flag.Bool("update", false, "rewrite docs/reference/messages.md")

// catalogDirs are the directories that have a messages.txt, in the order of the page. The package comment has the format.
var catalogDirs = []string{
	".", "internal/store", "internal/topic", "internal/backup", "internal/group", "internal/queue", "internal/table",
	"internal/tx", "mirror", "internal/kafka", "internal/dial", "internal/cluster", "cmd/leat",
}

// TestMessages checks the catalog against the source, and the page against the catalog, because operators search for
// these texts and alert on them.
func TestMessages(t *testing.T) {
	var all catalog
	for _, dir := range catalogDirs {
		file := filepath.Join(dir, "messages.txt")
		text, err := os.ReadFile(filepath.Join(root, file))
		require.NoError(t, err)
		c, err := parseCatalog(file, string(text))
		require.NoError(t, err)
		all = append(all, c...)
	}
	source := parseProduct(t)
	logged := source.logged()
	for _, problem := range all.check(logged, source.literals) {
		t.Error(problem)
	}
	if t.Failed() {
		return
	}
	const command = "go test ./internal/test/doctest -run Messages -update"
	golden.Section(t, filepath.Join(root, "docs", "reference", "messages.md"), command, *update, func(string) string {
		return all.markdown(logged)
	})
}

// catalog has the paragraphs of messages.txt files.
type catalog []paragraph

// paragraph is either Markdown, or an entry that explains log messages or errors.
type paragraph struct {
	position      string
	markdown      string
	logs, errors  []string
	cause, action string
}

func parseCatalog(file, text string) (catalog, error) {
	var c catalog
	line := 1
	for block := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		p, err := parseParagraph(block)
		p.position = fmt.Sprintf("%s:%d", file, line)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.position, err)
		}
		c = append(c, p)
		line += strings.Count(block, "\n") + 2
	}
	return c, nil
}

func parseParagraph(block string) (paragraph, error) {
	var p paragraph
	var other []string
	for line := range strings.SplitSeq(block, "\n") {
		switch key, value, _ := strings.Cut(line, ": "); {
		case key == "log":
			p.logs = append(p.logs, value)
		case key == "error":
			p.errors = append(p.errors, value)
		case key == "cause" && p.cause == "":
			p.cause = value
		case key == "action" && p.action == "":
			p.action = value
		default:
			other = append(other, line)
		}
	}
	switch {
	case strings.Join(other, "\n") == block:
		p.markdown = block
	case len(other) > 0:
		return p, fmt.Errorf("unexpected line %q in an entry", other[0])
	case (len(p.logs) == 0) == (len(p.errors) == 0):
		return p, fmt.Errorf("an entry needs either %q or %q lines", "log:", "error:")
	case p.cause == "" || p.action == "":
		return p, fmt.Errorf("an entry needs a %q and an %q line", "cause:", "action:")
	}
	return p, nil
}

// check returns the differences between the catalog and a program's log calls and string literals.
func (c catalog) check(logged map[string][]logCall, literals []string) (problems []string) {
	report := func(position, format string, args ...any) {
		problems = append(problems, position+": "+fmt.Sprintf(format, args...))
	}
	listed := make(map[string]string)
	for _, p := range c {
		for _, message := range p.logs {
			if len(logged[message]) == 0 {
				report(p.position, "nothing logs %q", message)
			}
			if first := listed[message]; first != "" {
				report(p.position, "%q already has an entry at %s", message, first)
			}
			listed[message] = p.position
		}
		for _, text := range p.errors {
			if !slices.ContainsFunc(literals, func(literal string) bool { return hasErrorText(literal, text) }) {
				report(p.position, "no error has the text %q", text)
			}
		}
	}
	for _, message := range slices.Sorted(maps.Keys(logged)) {
		calls := logged[message]
		i := slices.IndexFunc(calls, func(c logCall) bool { return c.level >= slog.LevelWarn })
		switch {
		case i < 0: // needs no entry
		case message == variablePart:
			report(calls[i].position, "cannot determine the message; use a constant, or add the function to unlisted")
		case listed[message] == "":
			report(calls[i].position, "%q has no entry; add one to the messages.txt of its subject", message)
		}
	}
	return problems
}

// hasErrorText reports whether a literal starts with text. A text that starts with "... " may stand anywhere in it.
func hasErrorText(literal, text string) bool {
	if rest, inside := strings.CutPrefix(text, variablePart+" "); inside {
		return strings.Contains(literal, rest)
	}
	return strings.HasPrefix(literal, text)
}

// markdown returns the catalog's Markdown, with a table for each run of entries.
func (c catalog) markdown(logged map[string][]logCall) string {
	var page strings.Builder
	var current string // the header of the table that the page ends with
	row := func(header string, cells ...string) {
		if header != current {
			fmt.Fprintf(&page, "\n%s\n%s|\n", header, strings.Repeat("|---", len(cells)))
			current = header
		}
		for _, cell := range cells {
			fmt.Fprintf(&page, "| %s ", strings.ReplaceAll(cell, "|", `\|`))
		}
		page.WriteString("|\n")
	}
	for _, p := range c {
		switch {
		case len(p.errors) > 0:
			row("| Error | Cause | Action |", codeSpans(p.errors), p.cause, p.action)
		case len(p.logs) > 0:
			var calls []logCall
			for _, message := range p.logs {
				calls = append(calls, logged[message]...)
			}
			row("| Level | Message | Cause | Action |", levelsOf(calls), codeSpans(p.logs), p.cause, p.action)
		default:
			fmt.Fprintf(&page, "\n%s\n", p.markdown)
			current = ""
		}
	}
	return strings.TrimPrefix(page.String(), "\n")
}

func codeSpans(texts []string) string { return "`" + strings.Join(texts, "`, `") + "`" }

// levelsOf returns the levels of calls as slog prints them, such as "WARN or ERROR".
func levelsOf(calls []logCall) string {
	levels := make(map[slog.Level]bool)
	for _, c := range calls {
		levels[c.level] = true
	}
	var names []string
	for _, level := range slices.Sorted(maps.Keys(levels)) {
		names = append(names, level.String())
	}
	return strings.Join(names, " or ")
}

func TestMessagesCheck(t *testing.T) {
	const (
		explained = "\ncause: Why.\naction: What to do.\n\n"
		warning   = "log: disk is slow" + explained
	)
	for _, tt := range []struct{ name, code, catalog, problem string }{
		{"complete", "", warning + "log: started" + explained + "error: leat: topic\nerror: ... is unknown" + explained, ""},
		{"no entry", "", "## Title", `"disk is slow" has no entry`},
		{"unknown message", "l.Error(name())", warning, "cannot determine the message"},
		{"not logged", "", warning + "log: only a string" + explained, `messages.txt:5: nothing logs "only a string"`},
		{"two entries", "", warning + warning, "already has an entry at messages.txt:1"},
		{"error in a comment", `// "leat: gone"`, warning + "error: leat: gone" + explained, "no error has the text"},
		{"error starts otherwise", "", warning + "error: is unknown" + explained, "no error has the text"},
		{"no action", "", "log: disk is slow\ncause: Why.", "an entry needs a"},
		{"no message", "", "cause: Why.\naction: What to do.", "an entry needs either"},
		{"no blank line", "", strings.TrimSpace(warning) + "\nlog: started" + explained, "unexpected line"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newProgram()
			p.add(t, "a/a.go", `package a
				func f() {
					l.Warn("disk is slow"); l.Info("started"); l.Info("stopped"); print("only a string")
					fmt.Errorf("leat: topic %q is unknown", name)
					`+tt.code+`
				}`)
			c, err := parseCatalog("messages.txt", tt.catalog)
			if err != nil {
				require.NotEmpty(t, tt.problem, err)
				require.ErrorContains(t, err, tt.problem)
				return
			}
			problems := c.check(p.logged(), p.literals)
			if tt.problem == "" {
				require.Empty(t, problems)
				return
			}
			require.Len(t, problems, 1)
			require.Contains(t, problems[0], tt.problem)
		})
	}
}
