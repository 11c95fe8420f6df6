package store

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/vlog"
)

// TestValueFilesReleasePreallocation checks that a value log file releases its preallocated space
// when it is closed.
func TestValueFilesReleasePreallocation(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(db.Options{Dir: dir})
	require.NoError(t, err)
	p, err := s.Partition(1)
	require.NoError(t, err)
	for range 20 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, strings.Repeat("x", minValueLogCommit)))
	}
	require.NoError(t, s.Close())
	info, err := os.Stat(filepath.Join(dir, vlog.Dir, "00000001"+vlog.Suffix))
	require.NoError(t, err)
	const slack = 512 << 10 // half of the smallest preallocation
	require.Less(t, info.Sys().(*syscall.Stat_t).Blocks*512, info.Size()+slack)
}
