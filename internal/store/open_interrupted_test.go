package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultdisk"
)

// crashedWithRecord returns a disk with a record that only the write-ahead log has, and a function that requires the record.
func crashedWithRecord(t *testing.T) (crashed FS, requireRecord func()) {
	disk := faultdisk.NewMem()
	s, p := openPartition(t, Options{Dir: "log", FS: disk})
	require.NoError(t, appendSized(t, p, 1))
	crashed = disk.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, s.Close())
	return crashed, func() {
		s, p := openPartition(t, Options{Dir: "log", FS: crashed})
		require.Len(t, values(t, p, 0), 1)
		require.NoError(t, s.Close())
	}
}

func TestPebbleOpenLeavesNoWorkAfterFault(t *testing.T) {
	for name, kind := range map[string]errorfs.OpKind{"create": errorfs.OpCreate, "rename": errorfs.OpRename, "list": errorfs.OpList, "open directory": errorfs.OpOpenDir} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk, requireRecord := crashedWithRecord(t)
				var f faults
				var flushed, returned atomic.Bool
				f.set(func(op errorfs.Op) error {
					if returned.Load() {
						t.Errorf("%s is used after Open has failed", op.Path)
					}
					if op.Kind == errorfs.OpCreate && strings.Contains(op.Path, "MANIFEST-") {
						flushed.Store(true)
					} else if op.Kind == kind && flushed.Load() {
						return syscall.EIO
					}
					return nil
				})
				_, err := Open(Options{Dir: "log", FS: f.wrap(disk)})
				returned.Store(true)
				time.Sleep(time.Minute)
				require.ErrorIs(t, err, syscall.EIO)
				require.ErrorContains(t, err, "closing log", "only Pebble's Close waits for its goroutines")
				requireRecord()
			})
		})
	}
}
