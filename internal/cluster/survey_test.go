package cluster_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/controller"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// A node that cannot read its replicas still reports, and does not report them as empty. It warns
// once.
func TestMeasureOmitsUnreadableReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenNode(t)
		closed, err := store.Open(db.Options{Dir: "closed", FS: db.NewMemFS()})
		require.NoError(t, err)
		require.NoError(t, closed.Close())
		var logged strings.Builder
		c := core.New(nil, local.Machine{Store: closed, Clock: n.Core.Clock, Logger: slog.New(slog.NewTextHandler(&logged, nil))}, n.Core.Config)
		defer c.Cancel()
		c.Raft = n.Core.Raft
		surveyor := controller.NewSurveyor(c, nil)
		c.Shards.Put(16, &core.Shard{ID: 16})
		for _, id := range []base.ShardID{16, 17, 16} { // a check for space names only the shards that would move
			require.Empty(t, surveyor.Measure([]base.ShardID{id}).Bytes)
		}
		require.Equal(t, 1, strings.Count(logged.String(), "cannot measure"), logged.String())

		c.Store = n.Core.Store
		require.Contains(t, surveyor.Measure([]base.ShardID{16}).Bytes, base.ShardID(16))
		require.Contains(t, logged.String(), "resolved: cannot measure")
	})
}
