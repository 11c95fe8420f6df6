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

// A joining node learns the controller's replica id from Raft before the metadata maps it to a
// node.
func TestJoinedNodeKnowsController(t *testing.T) {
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

// A node that was removed while down learns that from the current members, although the nodes that
// it knew when it joined have been replaced.
func TestRemovedNodeLearnsRemovalFromNewPeers(t *testing.T) {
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
		awaitVoters(3) // so that one can be down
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
