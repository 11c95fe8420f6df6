package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
)

func TestDiskUsage(t *testing.T) {
	s, err := Open(db.Options{Dir: t.TempDir()})
	require.NoError(t, err)
	total, usable, err := s.DiskUsage()
	require.NoError(t, err)
	require.Positive(t, total)
	require.LessOrEqual(t, usable, total)
	require.NoError(t, s.Close())
}
