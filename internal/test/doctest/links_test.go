package doctest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

const root = "../../.."

func TestLinks(t *testing.T) {
	err := walkMarkdown(func(path string) error {
		problems, err := check(path)
		for _, p := range problems {
			t.Error(p)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

var (
	// pagePath matches the path of a page, relative to the root of the repository.
	pagePath = regexp.MustCompile(`\bdocs/[\w/.-]+\.md(#[\w-]+)?`)
	// sourceExtensions are those of the files that refer to pages, in comments, messages and links.
	sourceExtensions = []string{".go", ".html", ".service", ".yaml"}
)

// TestLinksFromSource checks the pages and headings that files other than Markdown refer to.
func TestLinksFromSource(t *testing.T) {
	for _, ext := range sourceExtensions {
		err := walk(ext, func(path string) error {
			if strings.HasSuffix(path, "_test.go") {
				return nil
			}
			text, err := os.ReadFile(path)
			for _, target := range pagePath.FindAllString(string(text), -1) {
				if why := broken(filepath.Join(root, "README.md"), target); why != "" {
					t.Errorf("%s: broken link to %s: %s", path, target, why)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestReleasedAnchors checks the pages and headings that the docs and the messages of a release refer to.
func TestReleasedAnchors(t *testing.T) {
	targets, err := os.ReadFile(filepath.Join("testdata", "anchors.txt"))
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range strings.Fields(string(targets)) {
		if why := broken(filepath.Join(root, "README.md"), target); why != "" {
			t.Errorf(`a release links to %s: %s; restore it, or put <a id="..."></a> at its new place`, target, why)
		}
	}
}

// walkMarkdown calls fn for every Markdown file of the repository.
func walkMarkdown(fn func(path string) error) error { return walk(".md", fn) }

// walk calls fn for every file of the repository whose name ends in ext.
func walk(ext string, fn func(path string) error) error {
	files := 0
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // removed by a concurrent test
			return nil
		}
		if err != nil {
			return err
		}
		if d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata") {
			return fs.SkipDir
		}
		if d.IsDir() || filepath.Ext(path) != ext {
			return nil
		}
		files++
		return fn(path)
	})
	if err == nil && files == 0 {
		return fmt.Errorf("no file *%s below the root of the repository", ext)
	}
	return err
}

var (
	link    = regexp.MustCompile(`\]\(<?([^)\s>]+)>?(?:\s+"[^"]*")?\)`)
	code    = regexp.MustCompile("`[^`]*`")
	outside = regexp.MustCompile(`^[a-z][a-z0-9+.-]*:`)
)

// check returns the broken links of the Markdown file at path.
func check(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var problems []string
	for n, line := range prose(string(text)) {
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(line, ""), -1) {
			if why := broken(path, m[1]); why != "" {
				problems = append(problems, fmt.Sprintf("%s:%d: broken link to %s: %s", path, n, m[1], why))
			}
		}
	}
	return problems, nil
}

// broken returns why the link target in the file from does not resolve, or "" if it resolves or is
// external.
func broken(from, target string) string {
	if outside.MatchString(target) {
		return ""
	}
	file, fragment, _ := strings.Cut(target, "#")
	path := from
	if file != "" {
		path = filepath.Join(filepath.Dir(from), filepath.FromSlash(file))
	}
	if _, err := os.Stat(path); err != nil {
		return err.Error()
	}
	if fragment == "" || filepath.Ext(path) != ".md" {
		return ""
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	for _, line := range prose(string(text)) {
		title, spaced := strings.CutPrefix(strings.TrimLeft(line, "#"), " ")
		isHeading := spaced && strings.HasPrefix(line, "#")
		if isHeading && anchor(title) == fragment || line == `<a id="`+fragment+`"></a>` {
			return ""
		}
	}
	return "no such heading"
}

// prose yields the lines outside fenced code blocks, with 1-based line numbers.
func prose(text string) func(yield func(int, string) bool) {
	return func(yield func(int, string) bool) {
		fenced, n := false, 0
		for line := range strings.Lines(text) {
			n++
			if strings.HasPrefix(strings.TrimSpace(line), "```") {
				fenced = !fenced
				continue
			}
			if !fenced && !yield(n, strings.TrimSpace(line)) {
				return
			}
		}
	}
}

// anchor returns the URL fragment that Git hosting sites generate for a heading.
func anchor(title string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ' || r == '-':
			return '-'
		case unicode.IsLetter(r) || unicode.IsDigit(r) || r == '_':
			return unicode.ToLower(r)
		}
		return -1
	}, strings.TrimSpace(title))
}

func TestCheck(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("other.md", "# A title, `with` code\n\n```\n# not a heading\n```\n<a id=\"moved\"></a>\n")
	for _, tt := range []struct {
		text string
		ok   bool
	}{
		{"[a](other.md)", true},
		{"[a](other.md \"title\") and [b](https://example.org/none)", true},
		{"[a](mailto:someone@example.org)", true},
		{"[a](other.md#a-title-with-code)", true},
		{"[a](other.md#moved)", true},
		{"# Here\n[a](#here)", true},
		{"`[a](none.md)`", true},
		{"```\n[a](none.md)\n```", true},
		{"[a](.)", true},
		{"[a](none.md)", false},
		{"[a](other.md) [b](none.md)", false},
		{"[a](other.md#not-a-heading)", false},
		{"[a](#nowhere)", false},
	} {
		write("it.md", tt.text)
		problems, err := check(filepath.Join(dir, "it.md"))
		if err != nil {
			t.Fatal(err)
		}
		if (len(problems) == 0) != tt.ok {
			t.Errorf("%q: problems %q, want none: %v", tt.text, problems, tt.ok)
		}
	}
}
