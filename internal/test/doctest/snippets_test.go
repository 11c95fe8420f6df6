package doctest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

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
	"leat":            "github.com/leatlog/leat",
	"leats3":          "github.com/leatlog/leat/leats3",
	"leatschema":      "github.com/leatlog/leat/leatschema",
	"leattest":        "github.com/leatlog/leat/leattest",
	"replication":     "github.com/leatlog/leat/replication",
	"replicationtest": "github.com/leatlog/leat/replication/replicationtest",
	"console":         "github.com/leatlog/leat/console",
	"mirror":          "github.com/leatlog/leat/mirror",
	"kgo":             "github.com/twmb/franz-go/pkg/kgo",
	"scram":           "github.com/twmb/franz-go/pkg/sasl/scram",
	"slices":          "slices",
	"strconv":         "strconv",
	"maps":            "maps",
	"atomic":          "sync/atomic",
	"cmp":             "cmp",
	"context":         "context",
	"errors":          "errors",
	"fmt":             "fmt",
	"http":            "net/http",
	"net":             "net",
	"os":              "os",
	"rand":            "crypto/rand",
	"signal":          "os/signal",
	"slog":            "log/slog",
	"testing":         "testing",
	"synctest":        "testing/synctest",
	"time":            "time",
	"tls":             "crypto/tls",
}

// fragmentsFile combines fragments into one source file. Declarations are copied unchanged; any other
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
		if declarations(f.text) {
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

// declarations reports whether a fragment consists of declarations, as opposed to statements.
func declarations(fragment string) bool {
	_, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+fragment, 0)
	return err == nil && (strings.HasPrefix(fragment, "func ") || strings.HasPrefix(fragment, "type "))
}

// TestSnippets compiles every Go block in the Markdown files. A complete program is also run in an
// empty directory, and its output must match the text block after it. Other blocks must be
// declarations or function bodies.
func TestSnippets(t *testing.T) {
	testenv.Sequential(t)
	var programs, fragments []snippet
	err := walkMarkdown(func(path string) error {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		for _, s := range snippets(name, string(text)) {
			if s.program() {
				programs = append(programs, s)
			} else {
				fragments = append(fragments, s)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(programs) == 0 {
		t.Fatal("no Markdown file has a program")
	}
	executable := build(t, programs, fragments)
	for i, s := range programs {
		t.Run(fmt.Sprintf("%s:%d", s.path, s.line), func(t *testing.T) {
			t.Parallel()
			runProgram(t, executable, i, s)
		})
	}
}

// snippetsDir is the directory of the module in which an overlay places the snippets.
const snippetsDir = "internal/test/doctest/snippets"

// build compiles the fragments and each program as packages, and returns an executable that runs the
// program whose index is its argument. One executable serves all programs because linking takes most
// of the time.
func build(t *testing.T, programs, fragments []snippet) string {
	const prefix = "github.com/leatlog/leat/" + snippetsDir
	sources := map[string]string{"fragments": fragmentsFile(fragments)}
	var imported, cases strings.Builder
	for i, s := range programs {
		name := fmt.Sprint("program", i)
		body := withFreePorts(t, strings.TrimPrefix(s.text, "package main\n"))
		sources[name] = fmt.Sprintf("//line %s:%d\npackage %s\n%s\nfunc Main() { main() }\n", s.path, s.line, name, body)
		fmt.Fprintf(&imported, "%q\n", prefix+"/"+name)
		fmt.Fprintf(&cases, "case \"%d\": %s.Main()\n", i, name)
	}
	sources["."] = fmt.Sprintf("package main\nimport (\n\"os\"\n_ %q\n%s)\nfunc main() { switch os.Args[1] {\n%s} }\n",
		prefix+"/fragments", &imported, &cases)

	executable := filepath.Join(t.TempDir(), "snippets.exe")
	unoptimized := "-gcflags=./" + snippetsDir + "/...=-N -l"
	cmd := exec.CommandContext(t.Context(), "go", "build", unoptimized, "-ldflags=-s", "-overlay", writeOverlay(t, sources), "-o", executable, "./"+snippetsDir)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return executable
}

// writeOverlay returns a file for the go command's -overlay flag. The keys of sources are package
// directories below snippetsDir.
func writeOverlay(t *testing.T, sources map[string]string) string {
	dir := t.TempDir()
	write := func(name string, data []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := make(map[string]string)
	for pkg, source := range sources {
		replace[filepath.Join(snippetsDir, pkg, "snippet.go")] = write(fmt.Sprintf("%d.go", len(replace)), []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return write("overlay.json", overlay)
}

var loopbackAddr = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// withFreePorts replaces each loopback address in a program with one whose port is free.
func withFreePorts(t *testing.T, program string) string {
	var replacements []string
	for _, addr := range loopbackAddr.FindAllString(program, -1) {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close() // only on return, so that all ports differ
		replacements = append(replacements, addr, ln.Addr().String())
	}
	return strings.NewReplacer(replacements...).Replace(program)
}

func runProgram(t *testing.T, executable string, index int, s snippet) {
	if !s.expected {
		t.Fatal("a program must be followed by a text block with its output")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only catches a hang
	defer cancel()
	cmd := exec.CommandContext(ctx, executable, strconv.Itoa(index))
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
