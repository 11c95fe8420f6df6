package degraded

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/replication/replicationtest"
)

// The round trip exceeds an election timeout, and a call on a new connection takes three of them.
func TestVeryDistantLeaderTransfersItsLeadership(t *testing.T) {
	for _, latency := range []time.Duration{350 * time.Millisecond, 700 * time.Millisecond} {
		run(t, func(t *testing.T, c *cluster) {
			defer c.Fast()
			for step := range time.Duration(11) { // a sudden change would start an election
				for _, peer := range []int{c.second, c.third} {
					c.Slow(c.leader, peer, replicationtest.Link{Latency: latency * step / 10})
				}
				time.Sleep(300 * time.Millisecond)
			}
			c.repeat(time.Second, func() { c.update(c.second) })
			t.Log("moved after", c.await(4*time.Minute, "another leader", func() bool { return c.Node(c.leader).Metrics().Cluster.ShardLeaders == 0 }))
		})
	}
}

func TestVeryDistantNodeIsNotFenced(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.Fast()
		far := c.follower()
		for _, peer := range []int{far%3 + 1, (far+1)%3 + 1} {
			c.Slow(far, peer, replicationtest.Link{Latency: 800 * time.Millisecond})
		}
		time.Sleep(30 * time.Second)
		for range 120 {
			require.Zero(t, c.Node(c.leader).Metrics().Cluster.FencedNodes)
			time.Sleep(time.Second)
		}
	})
}

func TestDistantNodeOnlyStopsLeading(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for _, peer := range []int{c.second, c.third} {
			c.Slow(c.leader, peer, replicationtest.Link{Latency: 150 * time.Millisecond})
		}
		t.Log("moved after", c.await(30*time.Second, "another leader", func() bool { return c.Leader("rows", 0) != c.leader }))
		time.Sleep(15 * time.Second) // longer than the backoff
		c.update(c.second)
		require.Less(t, c.update(c.second), 100*time.Millisecond)
		require.Contains(t, c.alerts(c.second), fmt.Sprintf("node %d is distant", c.leader))

		require.NoError(t, c.Node(c.leader).Ready(c.ctx))
		require.Zero(t, c.Node(c.leader).Metrics().Cluster.SickNodes)
		require.Less(t, c.update(c.leader), 5*time.Second)

		for _, peer := range []int{c.second, c.third} {
			c.Slow(c.leader, peer, replicationtest.Link{})
		}
		c.await(time.Minute, "the return", func() bool { return c.Leader("rows", 0) == c.leader && c.alerts(c.second) == "" })
	})
}

func TestDistantNodeLeadsAcrossACutLink(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.Fast()
		for _, peer := range []int{c.second, c.third} {
			c.Slow(c.leader, peer, replicationtest.Link{Latency: 75 * time.Millisecond})
		}
		c.await(30*time.Second, "another leader", func() bool { return c.Leader("rows", 0) != c.leader })
		c.Cut(c.second, c.third)
		defer c.Heal()
		time.Sleep(15 * time.Second)
		for range 3 {
			require.Equal(t, c.leader, c.Leader("rows", 0))
			require.Less(t, max(c.update(c.second), c.update(c.third)), 5*time.Second)
			time.Sleep(4 * time.Second)
		}
	})
}
