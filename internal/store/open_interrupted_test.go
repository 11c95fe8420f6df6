package store

import (
	"path"
	"slices"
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
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
)

// crashedWithRecord returns a disk with a record that only the write-ahead log has, and a function that requires the record.
func crashedWithRecord(t *testing.T) (crashed db.FS, requireRecord func()) {
	disk := faultdisk.NewMem()
	s, p := openPartition(t, db.Options{Dir: "log", FS: disk})
	require.NoError(t, appendSized(t, p, 1))
	crashed = disk.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, s.Close())
	return crashed, func() {
		s, p := openPartition(t, db.Options{Dir: "log", FS: crashed})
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
				_, err := Open(db.Options{Dir: "log", FS: f.wrap(disk)})
				returned.Store(true)
				time.Sleep(time.Minute)
				require.ErrorIs(t, err, syscall.EIO)
				require.ErrorContains(t, err, "closing log", "only Pebble's Close waits for its goroutines")
				requireRecord()
			})
		})
	}
}

// nearlyFullFS has less free space than the headroom, and sorted listings.
type nearlyFullFS struct{ vfs.FS }

func (nearlyFullFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 1 << 20}, nil
}

func (f nearlyFullFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	slices.Sort(names)
	return names, err
}

// The first Open flushes the write-ahead log, and the second removes it to free space. Neither creates the next.
func TestInterruptedOpensLeaveObsoleteTableWithoutWAL(t *testing.T) {
	disk, requireRecord := crashedWithRecord(t)
	replaceFile(t, disk, path.Join("log", integrity.SyncedName), nil) // not fsynced yet
	replaceFile(t, disk, "log/000900.sst", []byte("an unfinished flush"))
	var f faults
	f.set(func(op errorfs.Op) error {
		if ext := path.Ext(op.Path); op.Kind == errorfs.OpCreate && ext == ".log" || op.Kind == errorfs.OpRemove && ext == ".sst" {
			return syscall.EIO
		}
		return nil
	})
	for range 2 {
		_, err := Open(db.Options{Dir: "log", FS: nearlyFullFS{f.wrap(disk)}, GuardSpace: true})
		require.ErrorIs(t, err, syscall.EIO)
	}
	names, err := disk.List("log")
	require.NoError(t, err)
	require.False(t, slices.ContainsFunc(names, integrity.IsWAL), names)
	requireRecord()
}
