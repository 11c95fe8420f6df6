package cluster

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/statelog"
	"github.com/leatlog/leat/internal/store"
)

// A node that cannot read its replicas still reports, and does not report them as empty. It warns
// once.
func TestMeasureOmitsUnreadableReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t)
		closed, err := store.Open(store.Options{Dir: "closed", FS: store.NewMemFS()})
		require.NoError(t, err)
		require.NoError(t, closed.Close())
		var logged strings.Builder
		broken := &Node{store: closed, node: n.node, faults: statelog.New(slog.New(slog.NewTextHandler(&logged, nil)), n.clock), ctx: n.ctx}
		broken.shards.put(&shard{id: 16})
		for _, id := range []base.ShardID{16, 17, 16} { // a check for space names only the shards that would move
			report, err := broken.serveSpace(t.Context(), spaceRequest{Shards: []base.ShardID{id}})
			require.NoError(t, err)
			require.Empty(t, report.Bytes)
		}
		require.Equal(t, 1, strings.Count(logged.String(), "cannot measure"), logged.String())

		broken.store = n.store
		require.Contains(t, broken.measure([]base.ShardID{16}).Bytes, base.ShardID(16))
		require.Contains(t, logged.String(), "resolved: cannot measure")
	})
}
