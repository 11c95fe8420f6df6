package volume

import (
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// A negative size would make the store release its whole reserve.
func TestDBBytesCountsBlobFilesOfEarlierOpen(t *testing.T) {
	t.Parallel()
	w := NewWAL(&Volume{}, vfs.NewMem())
	var m pebble.Metrics
	m.BlobFiles.LiveSize, m.BlobFiles.Local.LiveSize = 1000, math.MaxUint64-5000
	require.EqualValues(t, 1000, w.DatabaseBytes(&m))
	m.BlobFiles.Local.LiveSize, m.BlobFiles.Local.ObsoleteSize = 0, 500
	require.EqualValues(t, 1500, w.DatabaseBytes(&m))
}
