package store

import (
	"fmt"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/vlog"
)

// needsDescriptor reports whether an operation needs a new file descriptor.
func needsDescriptor(op errorfs.Op) bool {
	switch op.Kind {
	case errorfs.OpCreate, errorfs.OpOpen, errorfs.OpOpenDir, errorfs.OpReuseForWrite, errorfs.OpList:
		return true
	}
	return false
}

// TestRetryFSDescriptorExhaustion repeatedly makes opening each kind of file fail for a while.
// Writes must wait, and the store must not fail.
func TestRetryFSDescriptorExhaustion(t *testing.T) {
	for _, cause := range []error{syscall.EMFILE, syscall.ENFILE, syscall.EINTR} {
		t.Run(cause.Error(), func(t *testing.T) {
			t.Parallel()
			disk := faultdisk.NewMem()
			var f faults
			s, p := openPartition(t, db.Options{FS: f.wrap(disk), MemTableBytes: smallMemTable, ApartBytes: 32 << 10})
			var mu sync.Mutex
			tries := map[string]int{}
			f.set(func(op errorfs.Op) error {
				if !needsDescriptor(op) && (cause != syscall.EINTR || op.Kind != errorfs.OpGetDiskUsage && !isSync(op)) {
					return nil
				}
				mu.Lock()
				defer mu.Unlock()
				kind := fmt.Sprint(op.Kind, path.Ext(op.Path))
				if tries[kind]++; tries[kind]%5 != 0 {
					return cause
				}
				return nil
			})
			var a acks
			value := strings.Repeat("x", 8<<10)
			for i := range 300 {
				v := fmt.Sprint(i, strings.Repeat(value, 1+i%5)) // some go to the value log
				a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, v)), v)
			}
			require.NoError(t, s.Flush())
			require.NoError(t, s.Failure())
			a.require(t, s)
			require.NoError(t, s.Close())
			for _, kind := range []string{"0.log", "0.sst", "0.blob", "0" + vlog.Suffix} {
				require.Positive(t, tries[kind], "%v", tries)
			}
			s, err := Open(db.Options{Dir: "log", FS: disk})
			require.NoError(t, err)
			a.require(t, s)
			require.NoError(t, s.Close())
		})
	}
}

// TestCloseDuringDescriptorExhaustion checks that Close waits less long for descriptors than writes
// do, and that acknowledged data survives.
func TestCloseDuringDescriptorExhaustion(t *testing.T) {
	t.Parallel()
	disk := faultdisk.NewMem()
	var f faults
	s, p := openPartition(t, db.Options{FS: f.wrap(disk), MemTableBytes: smallMemTable})
	var a acks
	a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, "a")), "a")
	var once sync.Once
	lacking := make(chan struct{})
	f.set(func(op errorfs.Op) error {
		if !needsDescriptor(op) {
			return nil
		}
		if isWAL(op) {
			once.Do(func() { close(lacking) })
		}
		return syscall.EMFILE
	})
	done := make(chan error, 1)
	go func() {
		for i := 0; ; i++ {
			v := fmt.Sprint(i, strings.Repeat("x", 4<<10))
			ap := sealed(t, -1, -1, -1, 1, v)
			ap.Partition = p
			if err := s.Append([]*storetype.Append{ap}, storetype.AppendHooks{}); err != nil {
				done <- err
				return
			}
			a.add(1, ap.BaseOffset, v)
		}
	}()
	<-lacking
	within(t, "Close", func() {
		require.ErrorIs(t, s.Close(), syscall.EMFILE)
		require.Error(t, <-done)
	})
	f.hook.Store(nil)
	s, err := Open(db.Options{Dir: "log", FS: disk})
	require.NoError(t, err)
	a.require(t, s)
	require.NoError(t, s.Close())
}

// renamingFS fails its first ReuseForWrite after renaming the file.
type renamingFS struct {
	vfs.FS
	failed bool
}

func (r *renamingFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !r.failed {
		r.failed = true
		if err := r.Rename(oldname, newname); err != nil {
			return nil, err
		}
		return nil, syscall.EMFILE
	}
	return r.FS.ReuseForWrite(oldname, newname, category)
}

// TestRetryFSReuseForWriteAfterRename covers the OS implementation of ReuseForWrite, which renames
// the file before opening it.
func TestRetryFSReuseForWriteAfterRename(t *testing.T) {
	t.Parallel()
	s, err := Open(db.Options{Dir: "log", FS: &renamingFS{FS: db.NewMemFS()}})
	require.NoError(t, err)
	defer s.Close()
	f, err := s.opts.FS.Create("old", vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	f, err = s.opts.FS.ReuseForWrite("old", "new", vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	names, err := s.opts.FS.List("")
	require.NoError(t, err)
	require.Contains(t, names, "new")
	require.NotContains(t, names, "old")
}

// TestDiskUsageFails checks that a failure to report disk usage does not fail the store.
func TestDiskUsageFails(t *testing.T) {
	t.Parallel()
	var f faults
	s, p := openPartition(t, db.Options{FS: f.wrap(db.NewMemFS()), MemTableBytes: smallMemTable})
	asked := make(chan struct{}, 1000)
	f.set(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpGetDiskUsage {
			return nil
		}
		select {
		case asked <- struct{}{}:
		default:
		}
		return syscall.EIO
	})
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "a"))
	require.NoError(t, s.Flush())
	<-asked
	require.NoError(t, s.Failure())
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "b"))
	require.NoError(t, s.Close())
}
