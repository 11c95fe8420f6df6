package replicas_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

// Leadership is transferred only to a replica that follows the leader, on a node that serves
// clients.
func TestLeadershipTransferRequiresServingFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		leader := c.AwaitLeader(clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1}))
		img := leader.Core.Machine.Image()
		p, ok := img.Partition("t", 0)
		require.True(t, ok)
		for _, other := range c.Nodes {
			if other == leader {
				continue
			}
			r, ok := img.Shard(p.Shard).On(other.Core.Self)
			require.True(t, ok)
			require.Equal(t, raftmeta.ReplicaVoter, r.State)
			check := func() error { return leader.Parts.Replicas.CheckReady(t.Context(), p.Shard, r) }
			require.Eventually(t, func() bool { return check() == nil }, 5*time.Second, 10*time.Millisecond)
			other.Core.SetServing(false)
			require.ErrorContains(t, check(), "does not serve clients")
			other.Core.SetServing(true)
		}
	})
}

// Every transfer back to the preferred leader is delayed, not only a replica's first.
func TestPreferredLeaderDelayRepeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		topic := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1})
		preferred := c.AwaitLeader(topic)
		id := topic.Partition(0).Shard
		other, ok := preferred.Core.Machine.Image().Shard(id).On(preferred.Core.Self%3 + 1)
		require.True(t, ok)
		for range 2 {
			time.Sleep(time.Second) // until the followers are idle
			began := time.Now()
			require.NoError(t, preferred.Core.Shards.Get(id).Raft.Transfer(t.Context(), other.ID, nil))
			time.Sleep(replicas.PreferredLeaderDelay / 4) // until all nodes know
			c.AwaitLeader(topic)
			require.GreaterOrEqual(t, time.Since(began), replicas.PreferredLeaderDelay)
		}
	})
}

// onePartition creates a topic with one partition. It returns the shard, the partition, and a
// function that reports whether the shard has dropped the partition.
func onePartition(t *testing.T, c *cluster.Node) (sh *core.Shard, p *core.Partition, gone func() bool) {
	t.Helper()
	p = clustertest.CreateTopic(t, c, engine.NewTopic{Name: "t", Number: 1}).Partition(0)
	sh = c.Core.Shards.Get(p.Shard)
	return sh, p, func() bool {
		have, err := c.Core.Store.ShardPartitions(sh.ID)
		require.NoError(t, err)
		return !slices.Contains(have, p.ID())
	}
}

// A previous leader's in-flight proposal may create a partition after its topic was deleted and the
// new leader has reconciled.
func TestReconcileDropsLateCreatedPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		sh, p, gone := onePartition(t, c)
		require.False(t, gone())
		require.NoError(t, c.DeleteTopic(t.Context(), p.Topic.ID))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)

		require.NoError(t, sh.Raft.CreatePartition(t.Context(), p.ID()))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)
	})
}

// A leader that has not seen a topic's deletion does not recreate the partitions that the previous
// leader dropped.
func TestReconcileDoesNotRecreateDeletedPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		sh, p, gone := onePartition(t, c)
		lagging := c.Core.Machine.Image()
		require.NoError(t, c.DeleteTopic(t.Context(), p.Topic.ID))
		require.Eventually(t, gone, 20*time.Second, time.Millisecond)
		require.NoError(t, sh.Raft.ReadIndex(t.Context())) // the applied index trails the stored data
		before, err := c.Core.Store.AppliedIndex(sh.ID)
		require.NoError(t, err)
		require.NoError(t, c.Parts.Replicas.ReconcileAsNewLeader(t.Context(), sh.ID, lagging))
		after, err := c.Core.Store.AppliedIndex(sh.ID)
		require.NoError(t, err)
		require.Equal(t, before, after, "the shard was changed")
	})
}

// awaitSettled waits until a node sees no shard being reassigned.
func awaitSettled(t *testing.T, n *cluster.Node) *raftmeta.Image {
	t.Helper()
	var settled *raftmeta.Image
	clustertest.AwaitImage(t, n, func(img *raftmeta.Image) bool {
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
		c := clustertest.Open(t, 3)
		clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 2})
		c.Add()
		awaitSettled(t, c.Nodes[0])
		old := c.Nodes[0].Core.Machine.Image()
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		drain := func(node uint64) {
			t.Helper()
			require.NoError(t, c.Nodes[1].SetDraining(ctx, node, true))
			require.NoError(t, c.Nodes[1].AwaitDrained(ctx, node))
		}
		c.Stop(0)
		drain(1)
		require.NoError(t, c.Start(0))
		node := c.Nodes[0]
		require.Positive(t, core.CountShards(old, 1))
		stored := func() []storetype.LogReplica {
			rs, err := node.Core.Store.Replicas()
			require.NoError(t, err)
			return rs
		}
		require.Eventually(t, func() bool { return len(stored()) == 1 }, 20*time.Second, 10*time.Millisecond, "only the metadata replica should remain")
		require.Empty(t, node.Core.Shards.All())

		// The replicas return with new ids, unaffected by leftovers of the old ones.
		require.NoError(t, c.Nodes[1].SetDraining(ctx, 1, false))
		drain(2)
		for s := range awaitSettled(t, c.Nodes[1]).Shards() {
			if s.ID != raftmeta.MetadataShard {
				r, ok := s.On(1)
				require.True(t, ok, "shard %d", s.ID)
				require.Equal(t, raftmeta.ReplicaVoter, r.State, "shard %d", s.ID)
			}
		}
		had := len(stored())
		node.Parts.Replicas.ApplyImage(old)
		require.Len(t, stored(), had)
		for _, sh := range node.Core.Shards.All() {
			r, ok := c.Nodes[1].Core.Machine.Image().Shard(sh.ID).On(1)
			require.True(t, ok)
			require.Equal(t, r.ID, sh.Replica)
		}
	})
}
