package lifecycle

import (
	"context"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// An unfinished backup does not open as a Log, and the next Checkpoint resumes it. A backup that
// fails on a full disk is discarded. The node is unaffected.
func TestClusterCheckpointInterrupted(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var fails atomic.Pointer[syscall.Errno] // error injected into writes to the backup
		fs := errorfs.Wrap(faultdisk.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if err := fails.Load(); err != nil && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.Contains(op.Path, "copy.unfinished/values") {
				return &os.PathError{Op: "write", Path: op.Path, Err: *err}
			}
			return nil
		}))
		var done, total int64
		hooks := leat.Hooks{CheckpointProgress: func(_ string, d, t int64) { done, total = d, t }}
		l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "node", Hooks: hooks,
			Cluster: nodeConfig("127.0.0.1:7001", "127.0.0.1:9092")}, seam.Machine{FS: fs, Network: faultnet.New(1).Node("127.0.0.1")}))
		require.NoError(t, err)
		defer func() { require.NoError(t, l.Close()) }()
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		large := strings.Repeat("x", 100<<10)
		fixture.Produce(t, l, "t", 0, large)

		full, broken := syscall.ENOSPC, syscall.EIO
		fails.Store(&full)
		require.ErrorIs(t, l.Checkpoint(t.Context(), "copy"), full)
		_, err = fs.Stat("copy.unfinished")
		require.ErrorIs(t, err, os.ErrNotExist)

		fails.Store(&broken)
		require.ErrorIs(t, l.Checkpoint(t.Context(), "copy"), broken)
		var dir *leat.DirectoryError
		_, err = leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy.unfinished"}, seam.Machine{FS: fs}))
		require.ErrorAs(t, err, &dir)
		require.ErrorContains(t, err, "the backup is incomplete")

		fails.Store(nil)
		ended, end := context.WithCancel(t.Context())
		end()
		require.ErrorIs(t, l.Checkpoint(ended, "copy"), context.Canceled)
		fixture.Produce(t, l, "t", 0, "last")
		require.NoError(t, l.Checkpoint(t.Context(), "copy"))
		require.Greater(t, total, int64(len(large)))
		require.Equal(t, total, done)
		require.EqualValues(t, 1, l.Metrics().Storage.Checkpoints)
		require.EqualValues(t, 2, l.Metrics().Storage.CheckpointErrors)
		copied, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy"}, seam.Machine{FS: fs}))
		require.NoError(t, err)
		records, err := fixture.NewConsumer(t, copied, leat.Assign("t")).Poll(t.Context(), 10)
		require.NoError(t, err)
		require.Equal(t, []string{"0:0=" + large, "0:1=last"}, fixture.Values(records))
		require.NoError(t, copied.Close())
	})
}
