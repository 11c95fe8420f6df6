package cluster_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestLeaderlessShardOnRunningNodesRaisesAnAlert(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		require.Empty(t, c.Node(1).Alerts())
		shard := c.at(1).Core.Machine.Image().Topic("t").Partitions[0].Shard
		for _, node := range []int{2, 3} {
			require.NoError(t, c.at(node).Core.Raft.StopShard(shard))
		}
		time.Sleep(20 * time.Second)
		require.Contains(t, strings.Join(c.Node(1).Alerts(), "\n"), "node 1 knows no leader for 1 partitions")
	})
}
