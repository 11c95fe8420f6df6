package bucket

import (
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestLinkNeverReplaces covers the path that most file systems on Linux do not take.
func TestLinkNeverReplaces(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("temp", nil, 0o600))
	require.NoError(t, link("temp", "a"))
	require.ErrorIs(t, link("temp", "a"), fs.ErrExist)
	require.ErrorIs(t, link("temp", "missing/a"), fs.ErrNotExist)
}
