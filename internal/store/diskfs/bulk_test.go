package diskfs

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// recordingFile records written data and SyncTo offsets.
type recordingFile struct {
	vfs.File
	data   []byte
	synced []int64
}

func (f *recordingFile) Fd() uintptr { return vfs.InvalidFd }

func (f *recordingFile) Write(p []byte) (int, error) {
	f.data = append(f.data, p...)
	return len(p), nil
}

func (f *recordingFile) SyncTo(n int64) (bool, error) {
	f.synced = append(f.synced, n)
	return false, nil
}

func TestBulkFileSyncsInChunks(t *testing.T) {
	t.Parallel()
	below := new(recordingFile)
	f := &BulkFile{File: below}
	var want []byte
	for i, size := range []int{0, 1, bulkPieceBytes - 1, 7, 2 * bulkPieceBytes} {
		p := bytes.Repeat([]byte{byte(i)}, size)
		n, err := f.Write(p)
		require.NoError(t, err)
		require.Equal(t, size, n)
		want = append(want, p...)
	}
	require.True(t, bytes.Equal(want, below.data))
	require.Equal(t, []int64{bulkPieceBytes, 2 * bulkPieceBytes, 3 * bulkPieceBytes}, below.synced)
}
