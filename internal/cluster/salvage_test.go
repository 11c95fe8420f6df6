package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/raftmeta"
)

// One file has the Raft state of the metadata and of a shard's only replica.
func TestOnlyReplicaIsSalvagedOnceTheMetadataIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 1, time.Hour)
		node := int(c.shards()[0].Preferred)
		c.Stop(node)
		c.rotKey(node, keys.Shard(keys.KindRaftMeta, raftmeta.MetadataShard))
		_, err := leat.Salvage(c.ctx, c.PowerOn(node), leat.SalvageConfig{})
		require.ErrorIs(t, err, leat.ErrCorrupt)
		require.ErrorContains(t, err, "start this node")

		c.startSalvaging(node)
		require.Contains(t, c.alerts(node), `run "leat salvage"`)
		c.Stop(node)
		report, err := leat.Salvage(c.ctx, c.PowerOn(node), leat.SalvageConfig{Execute: true})
		require.NoError(t, err)
		require.Len(t, report.Replicas, 1)
		require.True(t, report.Replicas[0].Only)

		c.Start(node)
		c.produce(node, 0, []byte("after the salvage"))
		c.requireAllRecords()
		require.Empty(t, c.Node(node).Alerts())
	})
}

// The new replica of an interrupted drain may have entries that the salvaged one has lost.
func TestSalvageOfOnlyVoterReplacesItsLearner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 1, time.Hour)
		info := c.shards()[0]
		node := int(info.Preferred)
		other := node%3 + 1
		replicas := func() []raftmeta.Replica {
			n, _ := c.nodes.Load(other)
			return n.(*cluster.Node).Core.Machine.Image().Shard(raftmeta.ShardID(info.ID)).Replicas
		}
		c.rot(node)
		c.AddNode()
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		defer cancel()
		require.Error(t, c.Node(other).DrainNode(ctx, uint64(node)))
		require.Len(t, replicas(), 2)
		learner := replicas()[1].ID

		c.Stop(node)
		_, err := leat.Salvage(c.ctx, c.PowerOn(node), leat.SalvageConfig{Execute: true})
		require.NoError(t, err)
		c.Start(node)
		require.NoError(t, c.Node(other).DrainNode(c.ctx, uint64(node)))
		require.Len(t, replicas(), 1)
		require.Greater(t, replicas()[0].ID, learner)
	})
}
