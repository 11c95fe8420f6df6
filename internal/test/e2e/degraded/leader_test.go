package degraded

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestSlowLeaderStepsAsideAndReturns(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.SlowDisk(c.leader, 300*time.Millisecond)
		took := c.await(30*time.Second, "fast updates", func() bool {
			return c.update(c.second) < 20*time.Millisecond && strings.Contains(c.alerts(c.second), "is sick")
		})
		t.Log("updates are normal after", took)
		time.Sleep(15 * time.Second)
		require.Less(t, c.update(c.second), 20*time.Millisecond)
		for node := 1; node <= 3; node++ {
			require.Contains(t, c.alerts(node), fmt.Sprintf("node %d is sick: its disk is slow", c.leader))
			require.Equal(t, 1, c.Node(node).Metrics().Cluster.SickNodes)
		}

		c.RepairDisk(c.leader)
		took = c.await(20*time.Second, "the leader's return", func() bool { return c.Leader("rows", 0) == c.leader })
		require.Greater(t, took, 9*time.Second)
		require.Empty(t, c.alerts(c.second))
	})
}

func TestSlowLeaderStaysAsideWhileAnotherNodeIsDown(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.SlowDisk(c.leader, 300*time.Millisecond)
		defer c.RepairDisk(c.leader)
		c.update(c.second)
		c.await(30*time.Second, "another leader", func() bool { return c.Leader("rows", 0) != c.leader })
		leader := c.Leader("rows", 0)
		c.Kill(6 - c.leader - leader)
		c.await(30*time.Second, "the end of the verdict", func() bool { return c.Node(leader).Metrics().Cluster.SickNodes == 0 })
		time.Sleep(15 * time.Second)
		require.Equal(t, leader, c.Leader("rows", 0))

		c.RepairDisk(c.leader)
		c.await(30*time.Second, "the leader's return", func() bool { return c.Leader("rows", 0) == c.leader })
	})
}

func TestSlowControllerStepsAside(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		controller := func() int {
			info, err := c.Node(1).ClusterInfo(c.ctx)
			require.NoError(t, err)
			return int(info.Controller)
		}
		slow := controller()
		c.SlowDisk(slow, 150*time.Millisecond)
		c.update(1) // one write is enough
		c.await(30*time.Second, "another controller", func() bool { return controller() != slow && controller() != 0 })
	})
}

func TestNobodyStepsAsideWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for node := 1; node <= 3; node++ {
			c.SlowDisk(node, 300*time.Millisecond)
		}
		c.update(c.second)
		c.repeat(time.Second/2, func() {
			if alerts := c.alerts(1); strings.Contains(alerts, "sick") {
				t.Error(alerts)
			}
		})
		t.Log("alerts after", c.await(15*time.Second, "the alerts", func() bool { return strings.Count(c.alerts(1), "slow disk: fsyncs in /leat") == 3 }))
		time.Sleep(10 * time.Second)
		for node := 1; node <= 3; node++ {
			c.RepairDisk(node)
		}
		c.await(20*time.Second, "the end of the alerts", func() bool { return c.alerts(1) == "" })
	})
}

func TestFlappingLeaderStaysAside(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const down, up = 2 * time.Second, 4 * time.Second
		outages := time.Duration(testenv.Size(9, 30))
		c.repeat(up, func() {
			c.Isolate(c.leader)
			time.Sleep(down)
			c.Rejoin(c.leader)
		})
		stalls := 0
		for began := time.Now(); time.Since(began) < outages*(down+up); time.Sleep(200 * time.Millisecond) {
			if c.update(c.second) > 200*time.Millisecond {
				stalls++
			}
		}
		t.Log("stalls:", stalls)
		require.LessOrEqual(t, stalls, 5)
		require.Contains(t, c.alerts(c.second), fmt.Sprintf("node %d is sick: it has failed repeatedly", c.leader))
	})
}
