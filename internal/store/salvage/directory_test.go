package salvage

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

func TestResumeLeavesNoCopyThatHasTwoNames(t *testing.T) {
	for _, other := range []string{finishedDir, movingDir} {
		fsys := vfs.NewMem()
		for _, dir := range []string{unfinishedDir, other} {
			require.NoError(t, fsys.MkdirAll("/d/"+dir, 0o700))
			f, err := fsys.Create("/d/"+dir+"/000007.sst", vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			require.NoError(t, f.Close())
		}
		require.NoError(t, Resume(fsys, "/d"))
		names, err := fsys.List("/d")
		require.NoError(t, err)
		require.Contains(t, names, "000007.sst")
		require.False(t, slices.ContainsFunc(names, IsCopy), names)
	}
}
