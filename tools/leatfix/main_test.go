package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/tools/txtar"
)

// unpack writes testdata/program.txtar to a new directory.
func unpack(t *testing.T) (dir string, files []txtar.File) {
	archive, err := txtar.ParseFile("testdata/program.txtar")
	require.NoError(t, err)
	tree, err := txtar.FS(archive)
	require.NoError(t, err)
	dir = t.TempDir()
	require.NoError(t, os.CopyFS(dir, tree))
	return dir, archive.Files
}

func TestRewrite(t *testing.T) {
	dir, files := unpack(t)
	var changed strings.Builder
	require.NoError(t, run(&changed, dir, []string{"./..."}))
	want := make(map[string]string)
	for _, f := range files {
		want[strings.TrimSuffix(f.Name, ".want")] = string(f.Data) // it follows the original
	}
	for name, text := range want {
		got, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		assert.Equal(t, text, string(got), name)
	}
	assert.Len(t, strings.Fields(changed.String()), 5)

	changed.Reset()
	require.NoError(t, run(&changed, dir, []string{"./..."}))
	assert.Equal(t, "nothing to rewrite\n", changed.String(), "a second run")
}

func TestSyntaxErrorChangesNothing(t *testing.T) {
	dir, _ := unpack(t)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ops", "broken.go"), []byte("package ops\nfunc {"), 0o644))
	var changed strings.Builder
	require.ErrorContains(t, run(&changed, dir, []string{"./..."}), "broken.go")
	require.Empty(t, changed.String())
}

// The examples of the last release become a user's module that requires the working tree.
func TestExamplesOfLastRelease(t *testing.T) {
	if os.Getenv("LEAT_SOAK") == "" {
		t.Skip("needs LEAT_SOAK=1: compiles leat, and needs the history of the repository")
	}
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	dir := t.TempDir()
	shell := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script, "bash", root)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := shell(`
		git -C "$1" archive cf791dd examples go.sum leattest/example_test.go | tar -x
		rm examples/recovertopic/*_test.go # they import internal packages
		go mod init app
		go mod edit -require ` + leat + `@v0.0.0 -replace ` + leat + `="$1"
		go mod tidy`)
	require.NoError(t, err, out)
	out, err = shell("go vet ./...")
	require.Error(t, err, "a clustered program must not compile unchanged")
	require.Contains(t, out, "undefined: leat.ClusterConfig")

	require.NoError(t, run(io.Discard, dir, []string{"./..."}))
	out, err = shell("go mod tidy; go vet ./...; go run ./examples/cluster")
	require.NoError(t, err, out)
}
