package store

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
)

func TestOpenRemovesOnlyItsOwnStagedFiles(t *testing.T) {
	dir := t.TempDir()
	kept := map[string]bool{"invoice.pdf": true, "2026-01-31": true, "2026-01/invoice.pdf": true, "report.unfinished": true, "keys-old": true,
		"2026-11/ocean.sst": true, "2026-12.unfinished/invoice.pdf": true,
		"16-9/" + tableName(stagedKinds[0], 0): false, "16-10.unfinished/" + layerTableName(1, 2): false,
		"keys-1-2": false, "16-7": false, "16-8.unfinished": false, copyDir: false}
	for name := range kept {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, db.StagedRoot, name), 0o700))
	}
	s, err := Open(db.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, s.Close())
	for name, want := range kept {
		_, err := os.Stat(filepath.Join(dir, db.StagedRoot, name))
		require.Equal(t, want, err == nil, name)
	}
}
