// Command leatfix rewrites a program for the packages replication and replicationtest, which have the names of clustering
// that leat and leattest had up to 0.7.0. Run it in the program's module, before or after upgrading leat:
//
//	go run github.com/leatlog/leat/tools/leatfix@latest ./...
//
// It prints the name of each file that it changes, and changes nothing if it is repeated. In the files of another platform or
// build tag it only replaces names, so repeat it with that GOOS or with GOFLAGS=-tags=NAME.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	if err := run(os.Stdout, ".", os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "leatfix:", err)
		os.Exit(1)
	}
}

// run rewrites the packages that match the patterns in dir, with their tests.
func run(out io.Writer, dir string, patterns []string) error {
	if len(patterns) == 0 || strings.HasPrefix(patterns[0], "-") {
		return errors.New(`usage: "leatfix ./..." in the directory of the program's go.mod`)
	}
	// Once leat is upgraded, the program no longer compiles. So all types come from source, and type errors are expected.
	cfg := &packages.Config{Mode: packages.LoadAllSyntax, Dir: dir, Tests: true, Fset: token.NewFileSet()}
	pkgs, err := packages.Load(cfg, patterns...)
	if err != nil {
		return err
	}
	if err := checkLoaded(pkgs); err != nil {
		return err
	}
	changed := 0
	done := make(map[string]bool) // a package and its variant for tests share files
	for _, pkg := range pkgs {
		files, err := filesOf(cfg.Fset, pkg)
		if err != nil {
			return err
		}
		for _, file := range files {
			name := cfg.Fset.File(file.FileStart).Name()
			if done[name] || ast.IsGenerated(file) {
				continue
			}
			done[name] = true
			if !rewrite(cfg.Fset, file, pkg.Types.Scope(), pkg.TypesInfo) {
				continue
			}
			if err := save(cfg.Fset, file, name); err != nil {
				return err
			}
			changed++
			fmt.Fprintln(out, name)
		}
	}
	if changed == 0 {
		fmt.Fprintln(out, "nothing to rewrite")
	}
	return nil
}

// checkLoaded returns the first error that keeps a package, or leat itself, from being read.
func checkLoaded(pkgs []*packages.Package) error {
	if len(pkgs) == 0 {
		return errors.New("no package matches; run the command in the program's module")
	}
	for pkg := range packages.Postorder(pkgs) {
		for _, e := range pkg.Errors {
			switch e.Kind {
			case packages.TypeError:
			case packages.ListError:
				return fmt.Errorf("%s; run the command in the directory of the program's go.mod", e.Msg)
			default:
				return e
			}
		}
	}
	return nil
}

// filesOf returns a package's files, including those for other platforms and build tags, which have no type information.
func filesOf(fset *token.FileSet, pkg *packages.Package) ([]*ast.File, error) {
	files := pkg.Syntax
	for _, name := range pkg.IgnoredFiles {
		if !strings.HasSuffix(name, ".go") {
			continue
		}
		file, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

func save(fset *token.FileSet, file *ast.File, name string) error {
	var text bytes.Buffer
	if err := format.Node(&text, fset, file); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return os.WriteFile(name, text.Bytes(), 0o644) // an existing file keeps its mode
}

// isConfigCluster reports whether e selects the field Cluster of a leat.Config.
func isConfigCluster(info *types.Info, e *ast.SelectorExpr) bool {
	field, ok := info.Uses[e.Sel].(*types.Var)
	if !ok || field.Pkg() == nil || field.Pkg().Path() != leat {
		return false
	}
	config := field.Pkg().Scope().Lookup("Config").Type()
	cluster, _, _ := types.LookupFieldOrMethod(config, false, nil, "Cluster")
	return field == cluster
}
