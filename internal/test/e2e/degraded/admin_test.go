package degraded

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/replication"
)

func TestHungNodeIsReplacedLikeADeadOne(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		node := c.follower()
		other := node%3 + 1
		c.AddNode()
		defer c.RepairDisk(node)
		c.SlowDisk(node, hung)
		c.update(other)
		c.await(time.Minute, "the rebuild", func() bool { return strings.Contains(c.alerts(other), "were rebuilt on other nodes") })
		require.Contains(t, c.alerts(other), "its disk is slow or hangs")
		c.RepairDisk(node)
		c.await(10*time.Second, "the return", func() bool { return c.Node(other).Metrics().Cluster.FencedNodes == 0 })
	}, func(c *replication.Config) {
		c.ShardsPerFactor, c.DisableBalancing, c.ReplaceAfter = 1, true, 10*time.Second
		c.SessionTimeout, c.HeartbeatInterval = 3*time.Second, time.Second/2
	})
}

func TestNoNodeIsFencedWhenAllDisksHang(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for node := 1; node <= 3; node++ {
			c.SlowDisk(node, hung)
		}
		c.tasks.Go(func() { c.update(c.leader) })
		time.Sleep(20 * time.Second)
		for node := 1; node <= 3; node++ {
			c.RepairDisk(node)
		}
		for range 300 {
			time.Sleep(10 * time.Millisecond)
			require.Zero(t, c.Node(c.leader).Metrics().Cluster.FencedNodes)
		}
	}, func(c *replication.Config) {
		c.ShardsPerFactor, c.SessionTimeout, c.HeartbeatInterval = 1, 3*time.Second, time.Second/2
	})
}

func TestMetadataChangeLeavesASickNodeBehind(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		node := c.follower()
		other := node%3 + 1
		defer c.RepairDisk(node)
		c.SlowDisk(node, hung)
		require.NoError(t, c.Node(other).DeleteTopic(c.ctx, "in"))
		c.await(30*time.Second, "the verdict", func() bool { return c.Node(other).Metrics().Cluster.SickNodes == 1 })
		began := time.Now()
		require.NoError(t, c.Node(other).DeleteTopic(c.ctx, "rows"))
		require.Less(t, time.Since(began), time.Second/2)
	})
}

func TestDeposedControllerFencesNoOtherNode(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		info, err := c.Node(1).ClusterInfo(c.ctx)
		require.NoError(t, err)
		node := int(info.Controller)
		other := node%3 + 1
		defer c.RepairDisk(node)
		c.SlowDisk(node, hung)
		c.tasks.Go(func() { _ = c.Node(node).DeleteTopic(c.ctx, "in") }) // blocks its metadata replica, which thus believes that it leads
		c.await(time.Minute, "the fence", func() bool { return c.Node(other).Metrics().Cluster.FencedNodes == 1 })
		time.Sleep(5 * time.Second)
		c.RepairDisk(node)
		for range 1200 { // until the proposals from before the repair have timed out
			time.Sleep(10 * time.Millisecond)
			require.Zero(t, c.Node(other).Metrics().Cluster.OfflinePartitions)
		}
	}, oneShard)
}
