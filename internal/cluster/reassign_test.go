package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A shard changes between planning and proposing its move, as it does while another move is in
// progress.
func TestReassignsAShardThatHasChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		require.NoError(t, c.CreateTopic(t.Context(), engine.NewTopic{Name: "t", ID: newTopicID(), Number: 1,
			Settings: engine.Settings{Partitions: 1, Properties: map[string]string{"leat.dedicated.shards": "1"}}}, false))
		img := c.machine.Image()
		p, ok := img.Partition("t", 0)
		require.True(t, ok)
		m := &raftmeta.MoveShard{Shard: p.Shard, Version: img.Shard(p.Shard).Version, Voters: []raftmeta.NodeID{1}}
		requests := []raftmeta.Reassignment{{Topic: "t", Replicas: m.Voters}}
		require.NoError(t, c.reassign(t.Context(), m, requests))
		require.Greater(t, c.machine.Image().Shard(p.Shard).Version, m.Version)
		require.NoError(t, c.reassign(t.Context(), m, requests))
	})
}
