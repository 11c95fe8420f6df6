package lifecycle

import (
	"errors"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

const lockedDirEnv = "LEAT_TEST_LOCKED_DIR"

// Another process cannot open a directory that this process has open.
func TestASecondProcessIsLockedOut(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	cmd := exec.Command(os.Args[0], "-test.run=^TestLockedOutChild$", "-test.v")
	cmd.Env = append(os.Environ(), lockedDirEnv+"="+dir)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: TestLockedOutChild")
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.NoError(t, err, "the first is not disturbed")
}

// TestLockedOutChild is the second process.
func TestLockedOutChild(t *testing.T) {
	dir := os.Getenv(lockedDirEnv)
	if dir == "" {
		t.Skip("runs as a child of TestASecondProcessIsLockedOut")
	}
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.ErrorIs(t, err, leat.ErrLocked)
	require.ErrorContains(t, err, dir)
	require.False(t, errors.Is(err, leat.ErrCorrupt))
}
