package vlog

import (
	"bytes"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// TestValueLogStaysFailed checks that nothing is reported durable after an error, even to callers
// that did not see it. Data may be lost after a failed fsync even if the next succeeds, and the
// file's end is unknown after a failed write.
func TestValueLogStaysFailed(t *testing.T) {
	const fileBytes = 256 << 10
	batch := make([]byte, fileBytes/2)
	write := func(l *Log) error { _, err := l.Write(batch); return err }
	buffer := func(l *Log) error { _, err := l.Write(batch[:1]); return err }
	for name, do := range map[string]func(l *Log) error{
		"buffered write at Sync":  func(l *Log) error { return errors.Join(buffer(l), l.Sync()) },
		"buffered write at Close": func(l *Log) error { return errors.Join(buffer(l), l.Close()) },
		"write":                   write,
		"fsync":                   (*Log).Sync,
		"fsync of a full file":    func(l *Log) error { return errors.Join(write(l), write(l)) },
	} {
		t.Run(name, func(t *testing.T) {
			var armed atomic.Bool
			fsys := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
				if strings.HasSuffix(op.Path, Suffix) && isSync == strings.HasPrefix(name, "fsync") && armed.CompareAndSwap(true, false) {
					return syscall.EIO
				}
				return nil
			}))
			l, err := Open(fsys, "log", fileBytes, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			require.NoError(t, write(l))
			armed.Store(true)
			require.ErrorIs(t, do(l), syscall.EIO)
			require.ErrorIs(t, l.Sync(), syscall.EIO, "of what was written before")
			require.ErrorIs(t, write(l), syscall.EIO)
			require.ErrorIs(t, l.Sync(), syscall.EIO)
			require.ErrorIs(t, l.Close(), syscall.EIO)
		})
	}
}

// TestWritesAreCoalesced counts the writes for a mix of batches that spans two files. After Sync, a
// power loss must leave every batch at its reference.
func TestWritesAreCoalesced(t *testing.T) {
	disk := vfs.NewCrashableMem()
	writes := 0
	fsys := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite {
			writes++
		}
		return nil
	}))
	l, err := Open(fsys, "log", 2*bufferBytes, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	batches := make(map[Ref][]byte)
	for _, step := range []struct{ batches, size, writes int }{
		{17, bufferBytes / 16, 1}, // a full buffer
		{1, maxBufferedBytes, 3},  // the rest of the buffer, then the batch
		{12, bufferBytes / 16, 4}, // the last one starts a file
	} {
		for range step.batches {
			b := bytes.Repeat([]byte{byte(1 + len(batches))}, step.size)
			ref, err := l.Write(b)
			require.NoError(t, err)
			batches[ref] = bytes.Clone(b)
			clear(b)
		}
		require.Equal(t, step.writes, writes)
	}
	require.NoError(t, l.Sync())
	require.Equal(t, 5, writes)
	crashed := disk.CrashClone(vfs.CrashCloneCfg{})
	for ref, want := range batches {
		f, err := crashed.Open(l.Path(ref.File))
		require.NoError(t, err)
		got := make([]byte, ref.Size)
		_, err = f.ReadAt(got, int64(ref.Offset))
		require.NoError(t, errors.Join(err, f.Close()))
		require.True(t, bytes.Equal(want, got), "%+v", ref)
	}
	require.NoError(t, l.Close())
}

// The Log's metrics include WrittenBytes, and must stay available while the disk hangs.
func TestWrittenBytesDuringWrite(t *testing.T) {
	var l *Log
	var during []uint64
	fsys := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite {
			during = append(during, l.WrittenBytes())
		}
		return nil
	}))
	l, err := Open(fsys, "d", 1<<20, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	for range 2 {
		_, err = l.Write(make([]byte, maxBufferedBytes))
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	require.Equal(t, []uint64{0, maxBufferedBytes}, during)
}

// descriptorCounter counts the calls of Fd, which only the write-back makes.
type descriptorCounter struct {
	vfs.File
	calls int
}

func (f *descriptorCounter) Fd() uintptr {
	f.calls++
	return f.File.Fd()
}

func TestWriteBackStartsBeforeSync(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has sync_file_range")
	}
	l, err := Open(vfs.Default, t.TempDir(), 64<<20, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	write := func(batches int) {
		for range batches {
			_, err := l.Write(make([]byte, writeBackBytes/2))
			require.NoError(t, err)
		}
	}
	write(1)
	file := &descriptorCounter{File: l.file}
	l.writeBack = diskfs.NewWriteBack(file)
	file.calls = 0
	write(4)
	require.Equal(t, 2, file.calls)

	require.NoError(t, l.Sync())
	write(1)
	require.Equal(t, 2, file.calls, "the fsync has written the fifth batch")
}

func TestYieldWritesBackInPieces(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has sync_file_range")
	}
	l, err := Open(vfs.Default, t.TempDir(), 64<<20, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	file := new(descriptorCounter)
	pieces := func(bytes int) int {
		file.calls = 0
		_, err := l.Write(make([]byte, bytes))
		require.NoError(t, err)
		return file.calls
	}
	pieces(writeBackBytes)
	file.File = l.file
	l.writeBack = diskfs.NewWriteBack(file)
	require.Equal(t, 1, pieces(4*writeBackBytes))
	l.Yield()
	require.Equal(t, yieldBytes/writeBackBytes, pieces(yieldBytes))
	require.Equal(t, 1, pieces(4*writeBackBytes))
}

// A writer that waits for the write-back can get the disk's error in place of a concurrent fsync, which then succeeds.
func TestSyncFailsAfterConcurrentWriteError(t *testing.T) {
	var l *Log
	lost := errors.New("write-back failed")
	syncing := false
	fsys := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch {
		case op.Kind == errorfs.OpFileSyncData && !syncing:
			syncing = true
			_, err := l.Write(make([]byte, maxBufferedBytes))
			require.ErrorIs(t, err, lost)
		case op.Kind == errorfs.OpFileWrite && syncing:
			return lost
		}
		return nil
	}))
	l, err := Open(fsys, "d", 1<<20, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	_, err = l.Write(make([]byte, maxBufferedBytes))
	require.NoError(t, err)
	require.ErrorIs(t, l.Sync(), lost)
	require.ErrorIs(t, l.Close(), lost)
}
