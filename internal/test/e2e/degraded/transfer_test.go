package degraded

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// slowPreferredLeader makes the preferred leader sick, and returns its successor.
func (c *cluster) slowPreferredLeader(fsync time.Duration) int {
	c.SlowDisk(c.leader, fsync)
	c.await(30*time.Second, "another leader", func() bool {
		c.update(c.second)
		return strings.Contains(c.alerts(c.second), "is sick") && c.Leader("rows", 0) != c.leader
	})
	time.Sleep(2 * time.Second)
	return c.Leader("rows", 0)
}

func TestRecoveringNodeLeadsAcrossASlowLink(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for relapse := range 3 { // the last backoff takes 160 s
			c.slowPreferredLeader(300 * time.Millisecond)
			if c.RepairDisk(c.leader); relapse < 2 {
				c.await(2*time.Minute, "the return", func() bool { return c.alerts(c.second) == "" && c.Leader("rows", 0) == c.leader })
			}
		}
		c.Slow(c.second, c.third, replicationtest.Link{Latency: 200 * time.Millisecond})
		defer c.Fast()
		time.Sleep(time.Minute)
		require.Contains(t, c.alerts(c.second), "is sick")
		require.Equal(t, c.leader, c.Leader("rows", 0))
	})
}

func TestDrainSkipsAHungSuccessor(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.RepairDisk(c.leader)
		drained := c.slowPreferredLeader(hung)
		ctx, cancel := context.WithTimeout(c.ctx, 30*time.Second)
		defer cancel()
		require.NoError(t, c.Node(c.AddNode()).DrainNode(ctx, uint64(drained)))
	})
}

func TestCloseSkipsASickSuccessor(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		closed := c.slowPreferredLeader(120 * time.Millisecond)
		c.Stop(closed)
		require.Equal(t, c.second+c.third-closed, c.Leader("rows", 0))
	})
}

func TestDrainLeavesAHungDestination(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		stuck, free := c.AddNode(), c.AddNode()
		defer c.RepairDisk(stuck)
		c.SlowDisk(stuck, hung) // the drain begins before this is known
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		require.NoError(t, c.Node(free).DrainNode(ctx, uint64(c.third)))
	}, func(c *replication.Config) { c.DisableBalancing = true })
}
