package store

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"
)

// Set lets tests corrupt a key.
func (d database) Set(key, value []byte, o *pebble.WriteOptions) error {
	return d.uncaptured.Set(key, value, o)
}

// Delete lets tests lose a key.
func (d database) Delete(key []byte, o *pebble.WriteOptions) error {
	return d.uncaptured.Delete(key, o)
}

func TestDatabaseIsReaderWithoutAllocation(t *testing.T) {
	s, _ := openTapped(t, TapOptions{})
	var r pebble.Reader
	require.Zero(t, testing.AllocsPerRun(1000, func() { r = s.db }))
	require.NotNil(t, r)
}

// The type database cannot hide the methods of pebble.Batch. Commit would bypass the Tap, and the others would pause it.
func TestBatchesAvoidUncapturedMethods(t *testing.T) {
	arguments := map[string]int{"Commit": 1, "Merge": 3, "MergeDeferred": 2, "SingleDelete": 2, "SingleDeleteDeferred": 1, "DeleteSized": 3, "DeleteSizedDeferred": 2}
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	require.Contains(t, names, "database.go")
	files := token.NewFileSet()
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			if call, ok := node.(*ast.CallExpr); ok && len(call.Args) > 0 {
				if method, ok := call.Fun.(*ast.SelectorExpr); ok && arguments[method.Sel.Name] == len(call.Args) {
					t.Errorf("%s: backups cannot capture pebble.Batch.%s", files.Position(call.Pos()), method.Sel.Name)
				}
			}
		}
	}
}
