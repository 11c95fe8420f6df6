package cluster

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
)

// All nodes forget the leaders of a deleted topic's shards, and do not relearn them from a lagging
// node. Leaders of shards newer than a node's metadata are kept.
func TestForgetsLeadersOfDeletedShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := openNodes(t, 2).nodes
		topic := createTopic(t, nodes[0], engine.NewTopic{Name: "t", Number: 1, Settings: engine.Settings{Properties: map[string]string{"leat.dedicated.shards": "1"}}})
		shard := topic.partition(0).shard
		knows := func(c *Node) bool {
			return slices.ContainsFunc(c.leaders.All(), func(l routing.Leadership) bool { return l.Shard == shard })
		}
		for _, c := range nodes {
			require.Eventually(t, func() bool { return knows(c) }, 20*time.Second, time.Millisecond)
		}
		old := nodes[0].leaders.Newest(shard)
		require.NotEqual(t, base.NodeID(0), old.Node)
		require.NoError(t, nodes[0].DeleteTopic(t.Context(), topic.id))
		for _, c := range nodes {
			require.Eventually(t, func() bool { return !knows(c) }, 20*time.Second, time.Millisecond)
			old.Term++
			require.False(t, c.leaders.Learn(old))
			require.Zero(t, c.leaders.Newest(shard).Node)
			next := routing.Leadership{Shard: c.machine.Image().NextShard(), Node: 1, Term: 1}
			require.True(t, c.leaders.Learn(next))
			c.leaders.Forget()
			require.Equal(t, next, c.leaders.Get(next.Shard))
		}
	})
}
