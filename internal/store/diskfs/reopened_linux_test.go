package diskfs

import (
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/openfiles"
)

func TestPebbleFileCacheLeavesDescriptors(t *testing.T) {
	const limit = 40
	var was syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &was))
	o := &pebble.Options{FS: RetryFS{FS: vfs.Default, Files: openfiles.NewWaiter(slog.Default())},
		DisableTableStats: true, DisableAutomaticCompactions: true}
	o.TargetFileSizes[0] = 1 // an sstable for each key
	db, err := pebble.Open(t.TempDir(), o)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	for i := range limit {
		require.NoError(t, db.Set(fmt.Append(nil, i), []byte{byte(i)}, pebble.NoSync))
	}
	require.NoError(t, db.Flush())
	require.EqualValues(t, limit, db.Metrics().Total().TablesCount)

	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: was.Max}))
	defer func() { require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &was)) }()
	for i := range limit {
		value, closer, err := db.Get(fmt.Append(nil, i))
		require.NoError(t, err)
		require.Equal(t, []byte{byte(i)}, value)
		require.NoError(t, closer.Close())
	}
	for range limit / 8 {
		f, err := os.Open(os.DevNull)
		require.NoError(t, err, "the program has descriptors left")
		t.Cleanup(func() { require.NoError(t, f.Close()) })
	}
}
