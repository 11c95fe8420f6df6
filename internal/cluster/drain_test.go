package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// awaitSettled waits until a node sees no shard being reassigned.
func awaitSettled(t *testing.T, n *Node) *raftmeta.Image {
	t.Helper()
	var settled *raftmeta.Image
	awaitImage(t, n, func(img *raftmeta.Image) bool {
		settled = img
		for s := range img.Shards() {
			if s.Moving() {
				return false
			}
		}
		return true
	})
	return settled
}

// A node is given what its Raft log replays on a restart: metadata from before its replicas moved
// away. Those replicas had votes, and must not restart empty.
func TestOldImageDoesNotRestartRemovedReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 2})
		c.add()
		awaitSettled(t, c.nodes[0])
		old := c.nodes[0].machine.Image()
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		drain := func(node uint64) {
			t.Helper()
			require.NoError(t, c.nodes[1].SetDraining(ctx, node, true))
			require.NoError(t, c.nodes[1].AwaitDrained(ctx, node))
		}
		c.stop(0)
		drain(1)
		require.NoError(t, c.open(0))
		node := c.nodes[0]
		require.Positive(t, shardsOn(old, 1))
		replicas := func() []store.LogReplica {
			rs, err := node.store.Replicas()
			require.NoError(t, err)
			return rs
		}
		require.Eventually(t, func() bool { return len(replicas()) == 1 }, 20*time.Second, 10*time.Millisecond, "only the metadata replica should remain")
		require.Empty(t, node.shards.all())

		// The replicas return with new ids, unaffected by leftovers of the old ones.
		require.NoError(t, c.nodes[1].SetDraining(ctx, 1, false))
		drain(2)
		for s := range awaitSettled(t, c.nodes[1]).Shards() {
			if s.ID != raftmeta.MetadataShard {
				r, ok := s.On(1)
				require.True(t, ok, "shard %d", s.ID)
				require.Equal(t, raftmeta.ReplicaVoter, r.State, "shard %d", s.ID)
			}
		}
		had := len(replicas())
		node.applyImage(old)
		require.Len(t, replicas(), had)
		for _, sh := range node.shards.all() {
			r, ok := c.nodes[1].machine.Image().Shard(sh.id).On(1)
			require.True(t, ok)
			require.Equal(t, r.ID, sh.replica)
		}
	})
}
