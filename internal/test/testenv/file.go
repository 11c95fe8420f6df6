package testenv

import (
	"os"
	"path/filepath"
	"testing"
)

// File writes text to a file of the given name in a new temporary directory, and returns its path.
func File(t testing.TB, name, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
