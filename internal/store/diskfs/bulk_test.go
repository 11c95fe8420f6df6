package diskfs

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// recordingFile counts the calls that may fsync, and records the file's size whenever its descriptor is used.
type recordingFile struct {
	vfs.File
	size    int
	syncs   int
	flushed map[int]bool
}

func (f *recordingFile) Write(p []byte) (int, error) {
	f.size += len(p)
	return f.File.Write(p)
}

func (f *recordingFile) Fd() uintptr {
	f.flushed[f.size] = true
	return f.File.Fd()
}

func (f *recordingFile) Sync() error                { f.syncs++; return nil }
func (f *recordingFile) SyncData() error            { f.syncs++; return nil }
func (f *recordingFile) SyncTo(int64) (bool, error) { f.syncs++; return true, nil }

func TestBulkFileWritesBackWithoutFsync(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "bulk")
	file, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	below := &recordingFile{File: file, flushed: make(map[int]bool)}
	f := &BulkFile{File: below}
	var want []byte
	for i, size := range []int{0, 1, bulkPieceBytes - 1, 7, 2 * bulkPieceBytes} {
		p := bytes.Repeat([]byte{byte(i)}, size)
		n, err := f.Write(p)
		require.NoError(t, err)
		require.Equal(t, size, n)
		want = append(want, p...)
	}
	require.NoError(t, f.Close())
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
	require.Zero(t, below.syncs)
	if runtime.GOOS == "linux" {
		require.Equal(t, map[int]bool{0: true, bulkPieceBytes: true, 2 * bulkPieceBytes: true, 3 * bulkPieceBytes: true}, below.flushed)
	}
}
