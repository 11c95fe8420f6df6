package store

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// withWindowsRules gives a plain in-memory file system the rules of faultdisk.Mem.
func withWindowsRules(fs db.FS) db.FS {
	if mem, ok := fs.(*vfs.MemFS); ok {
		return faultdisk.Over(mem)
	}
	return fs
}

func TestWALInUseIsNeitherRecycledNorAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		s, p := openPartition(t, db.Options{FS: disk.FS()})
		defer s.Close()
		var a acks
		began := time.Now()
		for range 4 {
			a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, "v")), "v")
			disk.Hold("log", ".log")
			require.NoError(t, db.Inspect(s.DB).ShrinkWAL())
		}
		require.Zero(t, time.Since(began))
		require.Positive(t, db.Inspect(s.DB).WAL.Shrinkable(), "a later call must free the space")
		a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, "last")), "last")
		disk.Crash(0)
		a.require(t, openMem(t, disk.FS()))
	})
}

func TestFailedOpenLeavesNoFileOpen(t *testing.T) {
	disk := faultdisk.New(1)
	disk.FailSync()
	require.NoError(t, disk.FS().MkdirAll("log", 0o755))
	_, err := Open(db.Options{Dir: "log", FS: disk.FS()})
	require.ErrorIs(t, err, syscall.EIO)
	require.NoError(t, disk.FS().RemoveAll("log"))
}
