package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A shard changes between planning and proposing its move, as it does while another move is in
// progress.
func TestReassignsAShardThatHasChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		require.NoError(t, c.CreateTopic(t.Context(), engine.NewTopic{Name: "t", ID: clustertest.NewTopicID(), Number: 1,
			Settings: engine.Settings{Partitions: 1, Properties: map[string]string{"leat.dedicated.shards": "1"}}}, false))
		img := c.Core.Machine.Image()
		p, ok := img.Partition("t", 0)
		require.True(t, ok)
		m := &raftmeta.MoveShard{Shard: p.Shard, Version: img.Shard(p.Shard).Version, Voters: []raftmeta.NodeID{1}}
		requests := []raftmeta.Reassignment{{Topic: "t", Replicas: m.Voters}}
		require.NoError(t, c.Parts.Broker.Reassign(t.Context(), m, requests))
		require.Greater(t, c.Core.Machine.Image().Shard(p.Shard).Version, m.Version)
		require.NoError(t, c.Parts.Broker.Reassign(t.Context(), m, requests))
	})
}

// Without balancing, both shards stay on the node that they were assigned to.
func TestReassignmentStaysWithoutBalancing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Open(t, 2, func(cfg *core.Config) { cfg.ReplicationFactor, cfg.DisableBalancing = 1, true }).Nodes[0]
		clustertest.CreateTopic(t, n, engine.NewTopic{Name: "t", Number: 2})
		requests := []raftmeta.Reassignment{{Topic: "t", Replicas: []raftmeta.NodeID{1}}, {Topic: "t", Partition: 1, Replicas: []raftmeta.NodeID{1}}}
		moves, _ := raftmeta.PlanReassignment(n.Core.Machine.Image(), requests)
		require.Len(t, moves, 1)
		require.NoError(t, n.Parts.Broker.Reassign(t.Context(), moves[0], requests))
		clustertest.AwaitImage(t, n, func(img *raftmeta.Image) bool { return !img.Shard(moves[0].Shard).Moving() })
		time.Sleep(20 * n.Core.Config.HeartbeatInterval) // four usage surveys
		require.Equal(t, 2, core.CountShards(n.Core.Machine.Image(), 1))
		require.NotEmpty(t, raftmeta.PlanBalance(n.Parts.Surveyor.ForPlanning(n.Core.Machine.Image())), "the balancer would move a shard")
	})
}
