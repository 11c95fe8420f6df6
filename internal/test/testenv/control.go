package testenv

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// RequireFailsWithout compiles leat with the text rule of a source file replaced, and requires that a test of the current
// package then fails.
func RequireFailsWithout(t *testing.T, test, file, rule, without string) {
	t.Helper()
	path, err := filepath.Abs(file)
	source, readErr := os.ReadFile(path)
	if err := errors.Join(err, readErr); err != nil || strings.Count(string(source), rule) != 1 {
		t.Fatalf("%s does not have %q once; update the control (%v)", file, rule, err)
	}
	changed, overlay := filepath.Join(t.TempDir(), "changed.go"), filepath.Join(t.TempDir(), "overlay.json")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{path: changed}})
	err = errors.Join(err, os.WriteFile(changed, []byte(strings.Replace(string(source), rule, without, 1)), 0o600), os.WriteFile(overlay, replace, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-failfast", "-timeout", "3m", "-overlay", overlay, "-run", "^"+test+"$", ".")
	cmd.Env = append(os.Environ(), soakEnv+"=")
	if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "--- FAIL: "+test) {
		t.Fatalf("%s does not fail without the rule:\n%s", test, out)
	}
}
