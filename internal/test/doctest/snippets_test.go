package doctest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// snippet is a Go code block in a Markdown file.
type snippet struct {
	path string // relative to the repository root
	line int    // first line of the block
	text string
	// output is the text block that follows a program and shows what it prints. expected is set if
	// that block exists.
	output   string
	expected bool
}

func (s *snippet) program() bool { return strings.HasPrefix(s.text, "package main\n") }

// snippets returns the Go code blocks in markdown. If the next block after a Go block has the
// language "text", it is that block's output.
func snippets(path, markdown string) []snippet {
	var out []snippet
	var current *strings.Builder
	var language string
	var begins int
	last := "" // language of the previous block
	for n, line := range strings.SplitAfter(markdown, "\n") {
		trimmed := strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(trimmed, "```") && current == nil:
			language = strings.TrimPrefix(trimmed, "```")
			current, begins = new(strings.Builder), n+2
		case trimmed == "```":
			switch {
			case language == "go":
				out = append(out, snippet{path: path, line: begins, text: current.String()})
			case language == "text" && last == "go":
				out[len(out)-1].output, out[len(out)-1].expected = current.String(), true
			}
			current, last = nil, language
		case current != nil:
			current.WriteString(line)
		}
	}
	return out
}

// imports lists the packages that a fragment may use without importing them.
var imports = map[string]string{
	"leat":     "github.com/leatlog/leat",
	"leattest": "github.com/leatlog/leat/leattest",
	"console":  "github.com/leatlog/leat/console",
	"cmp":      "cmp",
	"context":  "context",
	"errors":   "errors",
	"fmt":      "fmt",
	"http":     "net/http",
	"net":      "net",
	"os":       "os",
	"rand":     "crypto/rand",
	"signal":   "os/signal",
	"slog":     "log/slog",
	"testing":  "testing",
	"synctest": "testing/synctest",
	"time":     "time",
	"tls":      "crypto/tls",
}

// fragmentsFile combines fragments into one source file. Functions are copied unchanged; any other
// fragment becomes the body of a function with the parameters ctx and log. Compiler errors point to
// the Markdown file.
func fragmentsFile(fragments []snippet) string {
	used := map[string]bool{"leat": true, "context": true}
	var body strings.Builder
	for i, f := range fragments {
		for name := range imports {
			if regexp.MustCompile(`\b` + name + `\.`).MatchString(f.text) {
				used[name] = true
			}
		}
		if strings.HasPrefix(f.text, "func ") {
			fmt.Fprintf(&body, "\n//line %s:%d\n%s\n//line generated:1\n", f.path, f.line, f.text)
			continue
		}
		fmt.Fprintf(&body, "\nfunc fragment%d(ctx context.Context, log *leat.Log) error {\n//line %s:%d\n%s\n//line generated:1\n\treturn nil\n}\n",
			i, f.path, f.line, f.text)
	}
	var file strings.Builder
	file.WriteString("package fragments\n\nimport (\n")
	for name := range used {
		fmt.Fprintf(&file, "\t%q\n", imports[name])
	}
	return file.String() + ")\n" + body.String()
}

// TestSnippets compiles every Go block in the Markdown files. A complete program is also run in an
// empty directory, and its output must match the text block after it. Other blocks must be
// functions or function bodies.
func TestSnippets(t *testing.T) {
	testenv.Sequential(t)
	absolute, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	var fragments []snippet
	programs := 0
	err = walkMarkdown(func(path string) error {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		for _, s := range snippets(name, string(text)) {
			if !s.program() {
				fragments = append(fragments, s)
				continue
			}
			programs++
			t.Run(fmt.Sprintf("%s:%d", name, s.line), func(t *testing.T) { runProgram(t, absolute, s) })
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if programs == 0 {
		t.Error("no Markdown file has a program")
	}
	if len(fragments) > 0 {
		t.Run("fragments", func(t *testing.T) {
			if out, err := build(t, absolute, os.DevNull, fragmentsFile(fragments)); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// build compiles a source file within the module.
func build(t *testing.T, module, output, source string) ([]byte, error) {
	file := filepath.Join(t.TempDir(), "snippet.go")
	if err := os.WriteFile(file, []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", output, file)
	cmd.Dir = module
	return cmd.CombinedOutput()
}

func runProgram(t *testing.T, module string, s snippet) {
	if !s.expected {
		t.Fatal("a program must be followed by a text block with its output")
	}
	program := filepath.Join(t.TempDir(), "program.exe")
	if out, err := build(t, module, program, fmt.Sprintf("//line %s:%d\n%s", s.path, s.line, s.text)); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Dir = t.TempDir()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s%s", err, out, stderr.Bytes())
	}
	if string(out) != s.output {
		t.Errorf("got output\n%s, want\n%s", out, s.output)
	}
}

func TestSnippetsOfText(t *testing.T) {
	const text = "a\n```go\npackage main\n```\nprints\n```text\nout\n```\n```text\nnot its\n```\n```go\nx := 1\n```\n```sh\nls\n```\n```text\nof sh\n```\n"
	got := snippets("a.md", text)
	want := []snippet{
		{path: "a.md", line: 3, text: "package main\n", output: "out\n", expected: true},
		{path: "a.md", line: 13, text: "x := 1\n"},
	}
	if len(got) != len(want) || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
