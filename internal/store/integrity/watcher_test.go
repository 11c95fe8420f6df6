package integrity

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

func TestReplayedWALsRemainUntilStart(t *testing.T) {
	mem := vfs.NewMem()
	require.NoError(t, mem.MkdirAll("db", 0o700))
	names := []string{"000002.log", "000003.sst", "000004.log"}
	for _, name := range names {
		f, err := mem.Create("db/"+name, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	requireFiles := func(want ...string) {
		t.Helper()
		got, err := mem.List("db")
		require.NoError(t, err)
		require.ElementsMatch(t, want, got)
	}
	w := NewWatcher(WatchOptions{FS: mem, Dir: "db", Fail: func(err error) error { t.Error(err); return err }})
	require.NoError(t, w.Load(Verified{}, names))

	for _, name := range []string{"000002.log", "000003.sst", "000002.log"} { // Pebble's scan finds the WAL again
		require.NoError(t, w.FS().Remove("db/"+name))
	}
	requireFiles("000002.log", "000004.log")
	require.NoError(t, w.Start())
	requireFiles("000004.log", SyncedName)
	require.NoError(t, w.FS().Remove("db/000004.log"))
	requireFiles(SyncedName)
	w.Stop()
	require.NoError(t, w.Close(true))
}
