package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A node that joined hears from Raft who leads the metadata before the metadata tells it on
// which node that is.
func TestNodeThatJoinedKnowsTheController(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 1)
		i := c.add()
		knows := func() {
			t.Helper()
			v, err := c.nodes[i].View()
			require.NoError(t, err)
			node, _ := v.Leader(raftmeta.MetadataShard)
			require.Equal(t, base.NodeID(1), node)
		}
		knows()
		c.stop(i)
		require.NoError(t, c.open(i))
		knows()
	})
}

// A node that was removed while it was down learns so from who is there now: the nodes that
// it was told of when it joined have been replaced since.
func TestRemovedNodeFindsTheOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 1)
		two, three := c.add(), c.add()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		awaitVoters := func(n int) {
			t.Helper()
			awaitImage(t, c.nodes[three], func(img *raftmeta.Image) bool {
				meta := img.Shard(raftmeta.MetadataShard)
				if meta == nil || meta.Moving() || len(meta.Replicas) != n {
					return false
				}
				for _, r := range meta.Replicas {
					if r.State != raftmeta.ReplicaVoter {
						return false
					}
				}
				return true
			})
		}
		awaitVoters(3) // one may be down then
		c.stop(two)
		for _, node := range []uint64{2, 1} {
			require.NoError(t, c.nodes[three].SetDraining(ctx, node, true))
			require.NoError(t, c.nodes[three].AwaitDrained(ctx, node))
			require.NoError(t, c.nodes[three].RemoveNode(ctx, node))
		}
		awaitVoters(1)
		c.stop(0)
		require.ErrorIs(t, c.open(two), engine.ErrNodeRemoved)
	})
}
