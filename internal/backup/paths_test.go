package backup_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup"
)

func TestRunFollowsSymbolicLink(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	link, target := filepath.Join(root, "link"), filepath.Join(root, "volume", "copy")
	if err := os.Symlink(filepath.Join("volume", "copy"), link); err != nil {
		t.Skip(err)
	}
	run := func() error {
		_, err := backup.Run(t.Context(), new(cluster), backup.Options{Dir: link})
		return err
	}
	require.ErrorContains(t, run(), "mount its volume")
	require.NoError(t, os.MkdirAll(target, 0o755))
	for range 2 {
		require.NoError(t, run())
		require.FileExists(t, filepath.Join(target, backup.Mark))
		require.NoError(t, os.Rename(target, target+".previous")) // as after a crash between the two renames
	}
}
