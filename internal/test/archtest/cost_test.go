package archtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

// This file checks what a program pays for importing leat.

func TestOnlyReplicationDependsOnDragonboat(t *testing.T) {
	dependOnTree(t)
	var dependents []string
	for _, p := range listPackages(t) {
		if slices.Contains(public, local(p.ImportPath)) && slices.ContainsFunc(p.Deps, isForDragonboat) {
			dependents = append(dependents, local(p.ImportPath))
		}
	}
	assert.ElementsMatch(t, []string{"replication", "replication/replicationtest"}, dependents)
}

// isForDragonboat reports whether a package belongs to dragonboat, or to the old Pebble that it needs.
func isForDragonboat(path string) bool {
	const pebble = "github.com/cockroachdb/pebble"
	isOldPebble := within(path, pebble) && !within(path, pebble+"/v2")
	return isOldPebble || within(path, "github.com/lni")
}

// overlay returns a flag for the go command that adds a package with one file, and the path of that package.
func overlay(t *testing.T, source string) (flag, path string) {
	const dir = "internal/test/archtest/probe"
	files, err := json.Marshal(map[string]any{"Replace": map[string]string{dir + "/probe.go": testenv.File(t, "probe.go", source)}})
	require.NoError(t, err)
	return "-overlay=" + testenv.File(t, "overlay.json", string(files)), "./" + dir
}

// compiled returns the archive of a package with one file.
func compiled(t *testing.T, source string) []byte {
	flag, path := overlay(t, source)
	archive, err := os.ReadFile(goLines(t, "list", flag, "-export", "-f", "{{.Export}}", path)[0])
	require.NoError(t, err)
	return archive
}

// The time to compile a package follows the size of its archive, which has 7 MiB if the state of a Log is reachable.
// handles.go in the root package has the cause.
func TestHandlesAreCheapToName(t *testing.T) {
	dependOnTree(t)
	archive := compiled(t, `package probe
import ("`+module+`"; "`+module+`/leattest")
func F(*leat.Log, leat.Config, leat.DialConfig, leattest.Option) {}`)
	assert.Less(t, len(archive), 2<<20, "a field or a method of an exported type leads to an internal type with much behind it")
}

// Package kv explains why no type of Pebble may be reachable from the store's fields and methods.
func TestNamingTheStoreCompilesNoPebbleGenerics(t *testing.T) {
	dependOnTree(t)
	instantiates := func(imported, named string) bool {
		archive := compiled(t, fmt.Sprintf("package probe\nimport %q\nfunc F(*%s) {}", imported, named))
		return bytes.Contains(archive, []byte("btreemap.(*"))
	}
	assert.True(t, instantiates("github.com/cockroachdb/pebble/v2", "pebble.DB"), "the control")
	assert.False(t, instantiates(module+"/internal/store", "store.Store"))
}

// One call of a reflect method with a variable name, anywhere, makes the linker keep every exported method, and so the listener.
func TestProgramOfReadmeLinksNoListener(t *testing.T) {
	dependOnTree(t)
	readme, err := os.ReadFile(filepath.Join(root, "README.md"))
	require.NoError(t, err)
	_, source, _ := strings.Cut(string(readme), "```go\n")
	source, _, _ = strings.Cut(source, "```")
	flag, path := overlay(t, source)
	program := filepath.Join(t.TempDir(), "readme")
	goLines(t, "build", flag, "-ldflags=-s", "-o", program, path)
	binary, err := os.ReadFile(program)
	require.NoError(t, err)
	links := func(functions string) bool { return bytes.Contains(binary, []byte("leat/internal/"+functions)) }
	assert.True(t, links("store.(*Store)."), "the control")
	for _, functions := range []string{
		"kafka.(*conn).", "kafka.(*Server).", "kafkabackend.(*backend).",
		"dial/client.(", "dial/server.(", "dial/session.(", "dial/protocol.(",
	} {
		assert.False(t, links(functions), functions)
	}
}
