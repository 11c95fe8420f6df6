package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// A node that cannot read its replicas still reports, and does not report them as empty.
func TestMeasureOmitsUnreadableReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t)
		closed, err := store.Open(store.Options{Dir: "closed", FS: store.NewMemFS()})
		require.NoError(t, err)
		require.NoError(t, closed.Close())
		broken := &Node{store: closed, node: n.node, faults: n.faults, ctx: n.ctx}
		broken.shards.put(&shard{id: 16})
		report, err := broken.serveSpace(t.Context(), spaceRequest{Shards: []base.ShardID{16}})
		require.NoError(t, err)
		require.Empty(t, report.Bytes)
	})
}
