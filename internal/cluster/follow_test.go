package cluster

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
)

// onePartition creates a topic with one partition. It returns the shard, the partition, and a
// function that reports whether the shard has dropped the partition.
func onePartition(t *testing.T, c *Node) (sh *shard, p *Partition, gone func() bool) {
	t.Helper()
	p = createTopic(t, c, engine.NewTopic{Name: "t", Number: 1}).partition(0)
	sh = c.shards.get(p.shard)
	return sh, p, func() bool {
		have, err := c.store.ShardPartitions(sh.id)
		require.NoError(t, err)
		return !slices.Contains(have, p.id)
	}
}

// A previous leader's in-flight proposal may create a partition after its topic was deleted and the
// new leader has reconciled.
func TestReconcileDropsLateCreatedPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		sh, p, gone := onePartition(t, c)
		require.False(t, gone())
		require.NoError(t, c.DeleteTopic(t.Context(), p.topic.id))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)

		require.NoError(t, sh.raft.CreatePartition(t.Context(), p.id))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)
	})
}

// A leader that has not seen a topic's deletion does not recreate the partitions that the previous
// leader dropped.
func TestReconcileDoesNotRecreateDeletedPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		sh, p, gone := onePartition(t, c)
		lagging := c.machine.Image()
		require.NoError(t, c.DeleteTopic(t.Context(), p.topic.id))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)
		require.NoError(t, sh.raft.ReadIndex(t.Context())) // the applied index trails the stored data
		before, err := c.store.AppliedIndex(sh.id)
		require.NoError(t, err)
		sh.stopReconciling()
		sh.matched = matchedImage{} // as on a new leader
		require.NoError(t, sh.reconcilePartitions(t.Context(), lagging))
		after, err := c.store.AppliedIndex(sh.id)
		require.NoError(t, err)
		require.Equal(t, before, after, "the shard was changed")
	})
}
