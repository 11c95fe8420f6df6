package store

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestValueFilesReleasePreallocation checks that a value log file releases its preallocated space
// when it is closed.
func TestValueFilesReleasePreallocation(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(Options{Dir: dir})
	require.NoError(t, err)
	p, err := s.Partition(1)
	require.NoError(t, err)
	for range 20 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, strings.Repeat("x", minValueLogCommit)))
	}
	require.NoError(t, s.Close())
	info, err := os.Stat(filepath.Join(dir, valueDir, "00000001"+valueSuffix))
	require.NoError(t, err)
	require.Less(t, info.Sys().(*syscall.Stat_t).Blocks*512, info.Size()+minValueSpace/2)
}
