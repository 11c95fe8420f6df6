package backup_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

func TestRestoreRejectsOverlapAndDamage(t *testing.T) {
	t.Parallel()
	root, c := t.TempDir(), new(cluster)
	from, to := filepath.Join(root, "data.restoring"), filepath.Join(root, "to")
	c.add("t", 1).logs[0].grow(t)
	_, err := backup.Run(t.Context(), c, backup.Options{Dir: from})
	require.NoError(t, err)

	for _, to := range []string{filepath.Join(root, "data"), filepath.Join(from, "a", "b")} {
		require.ErrorContains(t, backup.Restore(t.Context(), from, to, nil), "overlaps the backup")
	}
	require.NoError(t, backup.Restore(t.Context(), from, filepath.Join(root, "intact"), nil))

	values := filepath.Join(from, "values", "00000001.values")
	corrupt(t, db.Disk(), values)
	require.ErrorIs(t, backup.Restore(t.Context(), from, to, nil), storetype.ErrCorrupt)
	require.NoError(t, os.Remove(values))
	require.ErrorIs(t, backup.Restore(t.Context(), from, to, nil), storetype.ErrCorrupt)

	begun := t.TempDir() // a transfer that has ended after one file
	require.NoError(t, os.WriteFile(filepath.Join(begun, backup.Mark), nil, 0o600))
	require.ErrorContains(t, backup.Restore(t.Context(), begun, to, nil), "contains no Log")
	require.NoError(t, os.Mkdir(filepath.Join(begun, "values"), 0o700))
	require.ErrorIs(t, backup.Restore(t.Context(), begun, to, nil), storetype.ErrCorrupt)
	require.NoDirExists(t, to)
	require.NoDirExists(t, to+".restoring")
}
