package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A node with a stale leader table lists a partition's groups on the former leader. The response
// must not be taken to mean that the partition has no groups.
func TestListGroupsRetriesAfterLeadershipTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var nodes [4]*cluster.Node // by id
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) {
			seam.Of(cfg).Opened = func(n seam.Node) { nodes[id] = n.(*cluster.Node) }
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, c.Node(1).SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		p, err := nodes[1].Parts.Groups.GroupPartition(t.Context(), "g")
		require.NoError(t, err)
		var at routing.Leadership
		require.Eventually(t, func() bool { // otherwise the leadership moves on its own, or is learned later
			at = p.Leader()
			v, err := nodes[1].View()
			require.NoError(t, err)
			s := v.Image.Shard(at.Shard)
			return s != nil && at.Node == s.Preferred[0] &&
				nodes[1].Core.Leaders.Get(at.Shard) == at && nodes[2].Core.Leaders.Get(at.Shard) == at && nodes[3].Core.Leaders.Get(at.Shard) == at
		}, 20*time.Second, time.Millisecond)
		self := at.Node%3 + 1
		asking := nodes[self]
		for _, former := range []base.NodeID{self%3 + 1, self} {
			synctest.Wait() // no heartbeat is about to correct the table
			asking.Core.Leaders.Learn(routing.Leadership{Shard: at.Shard, Node: former, Term: at.Term})
			time.AfterFunc(time.Second/2, func() { asking.Core.Leaders.Learn(at) })
			all, err := asking.Parts.Groups.ListGroups(t.Context(), coordinator.ListFilter{})
			require.NoError(t, err)
			require.Len(t, all, 1, "node %d asks node %d, and node %d leads", self, former, at.Node)
			time.Sleep(time.Second)
		}
	})
}
