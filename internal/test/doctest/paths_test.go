package doctest

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sourcePath matches a code span that names a Go file or an internal package. It may have wildcards.
var sourcePath = regexp.MustCompile("`([\\w/*]+\\.go|internal/[\\w/*]+)`")

// TestSourcePaths checks that the Go files and internal packages that the pages name exist. A name
// may omit leading directories. The changelog is exempt, because it describes earlier trees.
func TestSourcePaths(t *testing.T) {
	var known []string // every suffix of the path of a Go file or its directories
	for _, file := range goFiles(t) {
		for p := file; p != "."; p = path.Dir(p) {
			for rest, ok := p, true; ok; _, rest, ok = strings.Cut(rest, "/") {
				known = append(known, rest)
			}
		}
	}
	err := walkMarkdown(func(page string) error {
		if filepath.Base(page) == "CHANGELOG.md" {
			return nil
		}
		text, err := os.ReadFile(page)
		for n, line := range prose(string(text)) {
			for _, m := range sourcePath.FindAllStringSubmatch(line, -1) {
				if _, err := os.Stat(filepath.Join(root, m[1])); err == nil { // also a directory without Go files
					continue
				}
				if !slices.ContainsFunc(known, func(p string) bool { ok, _ := path.Match(m[1], p); return ok }) {
					t.Errorf("%s:%d: %s does not exist", page, n, m[1])
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestPackageMap checks that the architecture names every internal package, except those for tests.
func TestPackageMap(t *testing.T) {
	page, err := fs.ReadFile(os.DirFS(root), "docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	reported := make(map[string]bool)
	for _, file := range goFiles(t) {
		pkg := path.Dir(file)
		name, internal := strings.CutPrefix(pkg, "internal/")
		if !internal || strings.HasPrefix(name, "test/") || strings.HasSuffix(name, "test") || reported[pkg] {
			continue
		}
		if !strings.Contains(string(page), "`"+name+"`") && !strings.Contains(string(page), "`"+pkg+"`") {
			reported[pkg] = true
			t.Errorf("docs/internals/architecture.md does not name %s", pkg)
		}
	}
}

// goFiles returns the paths of all Go files, relative to the root of the repository.
func goFiles(t *testing.T) (files []string) {
	err := walk(".go", func(file string) error {
		rel, err := filepath.Rel(root, file)
		files = append(files, filepath.ToSlash(rel))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
