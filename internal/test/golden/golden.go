// Package golden compares results with files in the repository: encodings that must never change,
// and the generated sections of the manual.
package golden

import (
	"encoding/hex"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("golden.update", false, "rewrite the golden files")

// Hex compares an encoding with testdata/NAME.hex, or writes that file with -golden.update.
func Hex(t *testing.T, name string, encoded []byte) {
	t.Helper()
	path := filepath.Join("testdata", name+".hex")
	got := hex.EncodeToString(encoded)
	if *update {
		if err := os.WriteFile(path, []byte(got+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.TrimSpace(string(text)); got != want {
		t.Fatalf("%s is encoded as\n%s, want\n%s", name, got, want)
	}
}
