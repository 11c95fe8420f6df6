package lifecycle

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Start scripts often remove lock files that they consider stale.
func TestDirStaysLockedWithoutLockFile(t *testing.T) {
	cfg := leat.Config{Dir: t.TempDir(), AutoCreateTopics: true}
	dir := prepared(os.Open(cfg.Dir))
	defer dir.Close()
	require.NoError(t, syscall.Flock(int(dir.Fd()), syscall.LOCK_EX), "the program's own lock does not conflict")
	l := fixture.Open(t, cfg)
	require.NoError(t, os.Remove(filepath.Join(cfg.Dir, "LOCK")))
	for range 2 {
		second, err := leat.Open(t.Context(), cfg)
		if err == nil {
			defer second.Close()
		}
		require.ErrorIs(t, err, leat.ErrLocked)
	}
	fixture.Produce(t, l, "t", 0, "v")
	require.NoError(t, l.Close())
	require.Equal(t, [2]leat.Offset{0, 1}, fixture.Bounds(t, fixture.Topic(t, fixture.Open(t, cfg), "t"), 0))
}
