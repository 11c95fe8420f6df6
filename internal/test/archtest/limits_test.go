package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const root = "../../.."

// goLines runs the go command in the module's root, and returns the lines of its output.
func goLines(t *testing.T, args ...string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = root, t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// sourceFiles returns the Go files of a directory, without its tests.
func sourceFiles(t *testing.T, dir string) []string {
	files, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
	require.NoError(t, err)
	require.NotEmpty(t, files, dir)
	return slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
}

func inspectSource(t *testing.T, dir string, visit func(ast.Node)) {
	for _, name := range sourceFiles(t, dir) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for n := range ast.Preorder(file) {
			visit(n)
		}
	}
}

// A change to the store or the listener recompiles and retests all their dependents.
func TestFewPackagesDependOnImplementations(t *testing.T) {
	dependOnTree(t)
	pkgs := listPackages(t)
	for implementation, limit := range map[string]int{"internal/store": 80, "internal/kafka": 35} {
		var dependents []string
		for _, p := range pkgs {
			if slices.Contains(p.Deps, module+"/"+implementation) {
				dependents = append(dependents, local(p.ImportPath))
			}
		}
		assert.NotEmpty(t, dependents)
		assert.LessOrEqual(t, len(dependents), limit, "the dependents of %s: %v", implementation, dependents)
	}
}

// If the external tests of a package import its dependents, and it also has internal tests, go test compiles those
// dependents again.
func TestFewPackagesAreRebuiltForTests(t *testing.T) {
	dependOnTree(t)
	var rebuilt []string
	for _, line := range goLines(t, "list", "-test", "-deps", "./...") {
		path, variant, _ := strings.Cut(line, " ")
		if variant != "" && variant != "["+strings.TrimSuffix(path, "_test")+".test]" {
			rebuilt = append(rebuilt, local(path)+" "+variant)
		}
	}
	assert.LessOrEqual(t, len(rebuilt), 12, "move the external tests to a higher package: %v", rebuilt)
}

// A handle is a pointer of Pebble's under another type. A value of that type would have the wrong size.
func TestHandlesAreOnlyPointers(t *testing.T) {
	handles := []string{"Batch", "Cache", "DB", "Iterator", "Options", "Snapshot"}
	for _, dir := range []string{"internal/store", "internal/store/db", "internal/store/tuning"} {
		pointed := make(map[ast.Expr]bool)
		inspectSource(t, dir, func(n ast.Node) {
			switch n := n.(type) {
			case *ast.StarExpr:
				pointed[n.X] = true
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok && pkg.Name == "kv" && slices.Contains(handles, n.Sel.Name) {
					assert.True(t, pointed[n], "%s uses kv.%s without a pointer", dir, n.Sel.Name)
				}
			}
		})
		assert.NotEmpty(t, pointed)
	}
}

func TestStoreAndDatabaseStaySeparate(t *testing.T) {
	storeMethods, ownerMethods := 0, 0
	inspectSource(t, "internal/store", func(n ast.Node) {
		if f, ok := n.(*ast.FuncDecl); ok && f.Recv != nil {
			if p, ok := f.Recv.List[0].Type.(*ast.StarExpr); ok && isName(p.X, "Store") {
				storeMethods++
			}
		}
	})
	inspectSource(t, "internal/store/db", func(n ast.Node) {
		switch spec, _ := n.(*ast.TypeSpec); {
		case spec == nil:
		case spec.Name.Name == "Owner":
			ownerMethods = spec.Type.(*ast.InterfaceType).Methods.NumFields()
		case spec.Name.Name == "DB":
			for _, field := range spec.Type.(*ast.StructType).Fields.List {
				assert.False(t, slices.ContainsFunc(field.Names, (*ast.Ident).IsExported), "DB exports %v; give it an operation instead", field.Names)
			}
		}
	})
	assert.True(t, 0 < storeMethods && storeMethods <= 190, "Store has %d methods", storeMethods)
	assert.True(t, 0 < ownerMethods && ownerMethods <= 10, "Owner has %d methods", ownerMethods)
}

func isName(e ast.Expr, name string) bool {
	id, ok := e.(*ast.Ident)
	return ok && id.Name == name
}
