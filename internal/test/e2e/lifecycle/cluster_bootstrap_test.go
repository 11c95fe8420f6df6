package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// After a power loss during bootstrap, the directory is intact, as either a standalone Log or the
// cluster's first node.
func TestBootstrapFromStandaloneSurvivesPowerLoss(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		alone := func() leat.Config { return seam.With(leat.Config{Dir: "log"}, seam.Machine{FS: disk.FS()}) }
		l, err := leat.Open(t.Context(), alone())
		require.NoError(t, err)
		_, err = l.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 5})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		want := map[string]bool{}
		for i := range 50 {
			v := fmt.Sprint(i)
			want[v] = true
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte(v), Value: []byte(v)})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
		require.NoError(t, l.Close())
		before := disk.Save()

		const addr, clients = "127.0.0.1:7001", "127.0.0.1:9092"
		// node opens the directory as a cluster node and loses power at sync number lossAt, or
		// never if it is 0.
		node := func(lossAt int64, percent int) (l *leat.Log, lost bool, err error) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var syncs atomic.Int64
			fs := errorfs.Wrap(disk.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				switch op.Kind {
				case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
					if syncs.Add(1) == lossAt {
						disk.Crash(percent)
						cancel()
					}
				}
				return nil
			}))
			l, err = leat.Open(ctx, seam.With(leat.Config{Dir: "log",
				Cluster: &replication.Config{NodeID: 1, RaftAddr: addr, ClientAddr: clients, Seeds: map[uint64]string{1: addr}}}, seam.Machine{FS: fs, Network: faultnet.New(1).Node("127.0.0.1")}))
			return l, lossAt > 0 && syncs.Load() >= lossAt, err
		}
		left := map[string]int{}
		for at := int64(1); left["node"] < 2; at++ {
			disk.Restore(before)
			l, lost, err := node(at, int(at%3)*50)
			if err == nil {
				require.NoError(t, l.Close())
			}
			require.True(t, lost, "it opens with fewer than %d syncs", at)
			what := "alone"
			l, err = leat.Open(t.Context(), alone())
			if other := new(leat.DirectoryError); errors.As(err, &other) {
				what = "node"
				l, _, err = node(0, 0)
			}
			require.NoError(t, err, "power lost at sync %d", at)
			c, err := l.NewConsumer(leat.Assign("t"))
			require.NoError(t, err)
			got := map[string]bool{}
			for r, err := range c.RecordsToEnd(t.Context()) {
				require.NoError(t, err)
				got[string(r.Value)] = true
			}
			require.Equal(t, want, got)
			require.NoError(t, c.Close())
			require.NoError(t, l.Close())
			left[what]++
		}
		require.Positive(t, left["alone"], "%v", left)
		t.Log(left)
	})
}
