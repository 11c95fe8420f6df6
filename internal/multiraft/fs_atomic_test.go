package multiraft

import (
	"os"
	"testing"

	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"
)

// After a crash at any point, the files of dragonboat's first start are either complete or missing.
func TestHostFilesAreWrittenAtomically(t *testing.T) {
	t.Parallel()
	fs, err := newRaftFS(vfs.NewMem(), "/", nil)
	require.NoError(t, err)
	for _, name := range []string{"/" + flagFile, "/" + idFile} {
		for _, synced := range []bool{false, true} {
			f, err := fs.Create(name)
			require.NoError(t, err)
			_, err = f.Write([]byte("whole"))
			require.NoError(t, err)
			_, err = fs.FS.Stat(name)
			require.ErrorIs(t, err, os.ErrNotExist)
			if synced {
				require.NoError(t, f.Sync())
			}
			require.NoError(t, f.Close())
			info, err := fs.FS.Stat(name)
			if !synced {
				require.ErrorIs(t, err, os.ErrNotExist)
				continue
			}
			require.NoError(t, err)
			require.EqualValues(t, len("whole"), info.Size())
		}
	}
}
