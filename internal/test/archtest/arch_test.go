package archtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// pkg is a package as reported by go list -json.
type pkg struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string // direct
	Deps                               []string // transitive, excluding test dependencies
}

func TestImports(t *testing.T) {
	dependOnTree(t)
	pkgs := listPackages(t)
	for _, problem := range check(pkgs) {
		t.Error(problem)
	}
}

// dependOnTree reads every directory of the module so that any file change invalidates the cached
// test result. The go test cache tracks only the files that the test itself opens, not those that
// go list reads.
func dependOnTree(t *testing.T) {
	t.Helper()
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == ".git" {
			return fs.SkipDir
		}
		if errors.Is(err, fs.ErrNotExist) { // removed by a concurrent test
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// listPackages returns every package of the module.
func listPackages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports,TestImports,XTestImports,Deps", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, stderr.Bytes())
	}
	var pkgs []pkg
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("%v: %v", cmd, err)
		}
		pkgs = append(pkgs, p)
	}
	if !slices.ContainsFunc(pkgs, func(p pkg) bool { return p.ImportPath == module+"/internal/test/archtest" }) {
		t.Fatalf("%v does not list this package, but %d others", cmd, len(pkgs))
	}
	return pkgs
}

// check returns the violations of the rules in rules_test.go.
func check(pkgs []pkg) []string {
	var problems []string
	problem := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	for _, p := range pkgs {
		path := local(p.ImportPath)
		tier := tierOf(path)
		if tier < 0 {
			problem("%s is in no tier: add it to tiers in internal/test/archtest/rules_test.go", p.ImportPath)
			continue
		}
		for _, imported := range p.Imports {
			switch {
			case !within(imported, module):
			case tierOf(local(imported)) > tier:
				problem("%s, of the tier %q, imports %s from a higher tier: declare an interface and inject the dependency",
					p.ImportPath, tiers[tier].name, imported)
			case within(path, "examples") && !slices.Contains(public, local(imported)):
				problem("%s imports %s, which no user's program can import", p.ImportPath, imported)
			}
			if slices.Contains(pure, path) && slices.ContainsFunc(impure, func(i string) bool { return within(imported, i) }) {
				problem("%s imports %s but must be pure: pass the dependency as an argument", p.ImportPath, imported)
			}
		}
		for _, o := range owners {
			mayInTests := slices.Concat(o.from, o.inTests)
			if i := importOf(p.Imports, o.dependency); i != "" && !slices.Contains(o.from, path) {
				problem("%s imports %s, which only %v may import", p.ImportPath, i, o.from)
			}
			if i := importOf(slices.Concat(p.TestImports, p.XTestImports), o.dependency); i != "" && !listed(mayInTests, path) {
				problem("the tests of %s import %s, which only the tests of %q may import", p.ImportPath, i, mayInTests)
			}
		}
		if inTests := slices.Concat(p.TestImports, p.XTestImports); slices.Contains(inTests, "pgregory.net/rapid") && !slices.Contains(inTests, module+"/internal/test/testenv") {
			problem("the tests of %s use rapid with random seeds: call testenv.Main from TestMain", p.ImportPath)
		}
		for _, b := range banned {
			if slices.Contains(exempt[path], b) {
				continue
			}
			if i := importOf(p.Deps, b); i != "" {
				problem("%s depends on %s outside of tests", p.ImportPath, i)
			}
		}
	}
	return problems
}

// local returns a package's path relative to the module.
func local(path string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path, module), "/")
}

// tierOf returns the index in tiers of the package at path, or -1.
func tierOf(path string) int {
	tier, longest := -1, -1
	for i := range tiers {
		for _, entry := range tiers[i].packages {
			// An exact path wins over a pattern with the same parent.
			n := 2 * len(strings.TrimSuffix(entry, "/..."))
			if entry == path {
				n++
			}
			if n > longest && listed([]string{entry}, path) {
				tier, longest = i, n
			}
		}
	}
	return tier
}

// listed reports whether an entry matches the package at path.
func listed(entries []string, path string) bool {
	return slices.ContainsFunc(entries, func(entry string) bool {
		parent, all := strings.CutSuffix(entry, "/...")
		return entry == path || (all && within(path, parent))
	})
}

// importOf returns the first of imports that is dependency, a later major
// version of it, or a package below it.
func importOf(imports []string, dependency string) string {
	i := slices.IndexFunc(imports, func(i string) bool { return within(i, dependency) })
	if i < 0 {
		return ""
	}
	return imports[i]
}

// within reports whether path is parent or below it.
func within(path, parent string) bool {
	return path == parent || strings.HasPrefix(path, parent+"/")
}

// TestCheck violates each rule and verifies that check reports it.
func TestCheck(t *testing.T) {
	in := func(path string) string { return strings.TrimSuffix(module+"/"+path, "/") }
	for _, tt := range []struct {
		name string
		p    pkg
		want string // part of the only problem; "" for none
	}{
		{"downwards", pkg{ImportPath: in("internal/store"), Imports: []string{in("internal/recordbatch"), in("internal/base"), "os"}}, ""},
		{"several tiers down", pkg{ImportPath: module, Imports: []string{in("internal/store"), in("internal/kafka")}}, ""},
		{"a command", pkg{ImportPath: in("cmd/leat"), Imports: []string{module}}, ""},
		{"upwards", pkg{ImportPath: in("internal/base"), Imports: []string{in("internal/store")}}, "from a higher tier"},
		{"to the root", pkg{ImportPath: in("internal/kafka"), Imports: []string{module}}, "from a higher tier"},
		{"within a tier", pkg{ImportPath: in("internal/tx/update"), Imports: []string{in("internal/table")}}, ""},
		{"a feature to the store", pkg{ImportPath: in("internal/topic/new"), Imports: []string{in("internal/store")}}, "from a higher tier"},
		{"upkeep to the store", pkg{ImportPath: in("internal/topic/policy"), Imports: []string{in("internal/store")}}, ""},
		{"a pattern below a package", pkg{ImportPath: in("internal/queue"), Imports: []string{in("internal/queue/worker")}}, "from a higher tier"},
		{"example to example", pkg{ImportPath: in("examples/a"), Imports: []string{in("examples/b")}}, "no user's program"},
		{"unknown", pkg{ImportPath: in("internal/misc")}, "add it to tiers"},
		{"unknown below known", pkg{ImportPath: in("internal/kafka/wire")}, "add it to tiers"},
		{"example", pkg{ImportPath: in("examples/a"), Imports: []string{module, "fmt"}}, ""},
		{"example of internals", pkg{ImportPath: in("examples/a"), Imports: []string{in("internal/base")}}, "no user's program"},
		{"pure", pkg{ImportPath: in("internal/coordinator/assignor"), Imports: []string{"slices", "cmp"}}, ""},
		{"clock in pure", pkg{ImportPath: in("internal/coordinator/assignor"), Imports: []string{"time"}}, "must be pure"},
		{"randomness in pure", pkg{ImportPath: in("internal/coordinator/assignor"), Imports: []string{"math/rand/v2"}}, "must be pure"},
		{"rapid with random seeds", pkg{ImportPath: module, TestImports: []string{"pgregory.net/rapid"}}, "call testenv.Main"},
		{"Pebble at home", pkg{ImportPath: in("internal/store"), Imports: []string{"github.com/cockroachdb/pebble/v2/vfs"}}, ""},
		{"Pebble elsewhere", pkg{ImportPath: module, Imports: []string{"github.com/cockroachdb/pebble/v2/vfs"}}, "which only [internal/store "},
		{"Pebble in a test of leat", pkg{ImportPath: module, XTestImports: []string{"github.com/cockroachdb/pebble/v2/vfs"}}, ""},
		{"Pebble in another's test", pkg{ImportPath: in("internal/kafka"), TestImports: []string{"github.com/cockroachdb/pebble/v2"}}, "the tests of"},
		{"dragonboat elsewhere", pkg{ImportPath: in("raftmeta"), Imports: []string{"github.com/lni/dragonboat/v4"}}, "which only [internal/multiraft] may"},
		{"another of a like name", pkg{ImportPath: module, Imports: []string{"github.com/lni/dragonboatman"}}, ""},
		{"a client, far below", pkg{ImportPath: module, Deps: []string{"github.com/twmb/franz-go/pkg/kgo/internal/sticky"}}, "outside of tests"},
		{"a client in tests", pkg{ImportPath: in("internal/kafka"), TestImports: []string{"github.com/twmb/franz-go/pkg/kgo"}}, ""},
		{"protocol types", pkg{ImportPath: in("internal/kafka"), Deps: []string{"github.com/twmb/franz-go/pkg/kmsg"}}, ""},
		{"a client in the command", pkg{ImportPath: in("cmd/leat"), Deps: []string{"github.com/twmb/franz-go/pkg/kgo"}}, ""},
		{"another's client in the command", pkg{ImportPath: in("cmd/leat"), Deps: []string{"github.com/nats-io/nats.go"}}, "outside of tests"},
		{"testify", pkg{ImportPath: in("leattest"), Deps: []string{"github.com/stretchr/testify/require"}}, "outside of tests"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := check([]pkg{tt.p})
			switch {
			case tt.want == "" && len(got) != 0:
				t.Errorf("got %q, want nothing", got)
			case tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)):
				t.Errorf("got %q, want one problem that says %q", got, tt.want)
			}
		})
	}
}
