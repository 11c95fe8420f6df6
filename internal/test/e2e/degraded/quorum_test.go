package degraded

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestShardThatNeedsAHungDiskIsOffline(t *testing.T) {
	for factor := 1; factor <= 2; factor++ {
		t.Run(fmt.Sprint("factor ", factor), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "few", leat.TopicConfig{Partitions: 3, Spread: true, ReplicationFactor: factor})
				require.NoError(t, err)
				node := c.follower()
				others := []int{node%3 + 1, (node+1)%3 + 1}
				defer c.RepairDisk(node)
				c.SlowDisk(node, hung)
				c.update(others[0])
				for _, other := range others {
					c.await(20*time.Second, "the alert", func() bool { return strings.Contains(c.alerts(other), "whose disk hangs") })
					require.Positive(t, c.Node(other).Metrics().Cluster.OfflinePartitions)
					require.NoError(t, c.Node(other).Ready(c.ctx))
				}
				c.RepairDisk(node)
				c.await(20*time.Second, "the return", func() bool { return c.Node(others[0]).Metrics().Cluster.OfflinePartitions == 0 })
			})
		})
	}
}

func TestSlowPeerLeavesOthersReady(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		_, err := c.Node(1).CreateTopic(c.ctx, "few", leat.TopicConfig{Partitions: 3, Spread: true, ReplicationFactor: 2})
		require.NoError(t, err)
		p, err := c.Node(c.leader).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		node := c.follower()
		defer c.RepairDisk(node)
		c.SlowDisk(node, 2*time.Second)
		for partition := range int32(3) {
			c.repeat(100*time.Millisecond, func() { _, _ = p.ProduceSync(c.ctx, leat.Record{Topic: "few", Partition: partition}) }) // only load
		}
		for _, other := range []int{node%3 + 1, (node+1)%3 + 1} {
			c.awaitSick(other, true)
			require.NoError(t, c.Node(other).Ready(c.ctx))
		}
	})
}

func TestNodesAreReadyWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for node := 1; node <= 3; node++ {
			defer c.RepairDisk(node)
			c.SlowDisk(node, 700*time.Millisecond)
		}
		c.repeat(time.Millisecond, func() { c.update(c.leader) })
		c.await(time.Minute, "the alerts", func() bool { return strings.Count(c.alerts(c.second), "slow disk") == 3 })
		require.NoError(t, c.Node(c.second).Ready(c.ctx))
	})
}

// follower returns a node that is not the controller, which a hung disk would get fenced.
func (c *cluster) follower() int {
	if c.Node(c.third).Metrics().Cluster.Controller {
		return c.second
	}
	return c.third
}
