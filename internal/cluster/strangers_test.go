package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/replication"
)

// reuseAddress starts another cluster, whose only node has the given id, at a host.
func (c *movingCluster) reuseAddress(id int, host string) {
	c.t.Helper()
	other, err := c.open(id, host, faultdisk.New(9), func(cfg *leat.Config) {
		replication.ConfigOf(cfg.Cluster).Join, replication.ConfigOf(cfg.Cluster).Seeds = false, map[uint64]string{uint64(id): replication.ConfigOf(cfg.Cluster).RaftAddr}
		replication.ConfigOf(cfg.Cluster).ClusterID = "other-at-" + host // or else the node would join the cluster that calls this address
	})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { require.NoError(c.t, other.Close()) })
}

func TestRestartWhileAnotherClusterHasAddressOfDeadNode(t *testing.T) {
	t.Parallel()
	for _, id := range []int{1, 3} {
		t.Run(fmt.Sprint("id-", id), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newMovingCluster(t)
				c.stop(3)
				c.reuseAddress(id, "node3")
				c.stop(1)
				require.NoError(t, c.start(1))
				require.Len(t, readAll(t, c.logs[1], c.topics[0], recordsPerWrite), recordsPerWrite)
			})
		})
	}
}

func TestStoppedClusterStartsWhileAnotherHasAddressOfMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.stop(1, 2, 3)
		c.reuseAddress(1, "node1")
		c.net.SlowAll(faultnet.Conditions{Latency: 20 * time.Millisecond}) // so that the starts overlap
		logged := c.logStarts()
		require.NoError(t, c.start(2, 3))
		require.Contains(t, logged.take(), "the seed at node1:7001 belongs to cluster")
		c.check(2)
	})
}

func TestRestartWhileAnotherClusterHasAddressOfRemovedFounder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &movingCluster{diskCluster: newDiskCluster(t, 2, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ReplicationFactor = 1 })}
		require.NoError(t, c.logs[1].DrainNode(t.Context(), 2))
		require.NoError(t, c.logs[1].RemoveNode(t.Context(), 2))
		require.Eventually(t, func() bool { return len(c.metadata(1).Replicas) == 1 }, time.Minute, 20*time.Millisecond)
		c.stop(1, 2)
		c.reuseAddress(2, "node2")
		c.seeds = map[uint64]string{1: "node1:7001"}
		require.NoError(t, c.start(1))
	})
}

// The directory's own cluster has further nodes, which respond, but are not among the seeds.
func TestDirectoryOfLargerClusterWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &movingCluster{diskCluster: newDiskCluster(t, 5, nil), hosts: make(map[int]string)}
		c.stop(3)
		stale := c.copyOf(3)
		require.NoError(t, c.start(3))
		c.stop(3)
		c.move("a", "b", "c")
		c.reuseAddress(1, "a")
		require.ErrorContains(t, c.blocked(3, "c", stale, nil), "no response from node 1 at a:7001 (another cluster")
		require.NoError(t, c.startAt(3, "node3"), "the copy has not replaced the node")

		t.Log("at its own address, it waits for its own peers")
		c.stop(1, 2, 3, 4, 5)
		c.move("node1", "node2", "node3")
		c.reuseAddress(1, "node1")
		require.ErrorContains(t, c.blocked(3, "node3", stale, nil), "no response from node 1 at node1:7001 (another cluster")
	})
}

// The other cluster has a later registration of node 1, with another directory.
func TestNonMemberWithSameClusterIDDoesNotStopNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &movingCluster{diskCluster: newDiskCluster(t, 1, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ClusterID = "same" })}
		c.stop(1)
		c.seeds = map[uint64]string{1: "node1:7001", 2: "b:7001"}
		require.NoError(t, c.start(1))
		c.net.Isolate("node1")
		other := &movingCluster{diskCluster: &diskCluster{t: t, net: c.net, disks: make(map[int]*faultdisk.Disk), logs: make(map[int]*leat.Log)}, hosts: make(map[int]string)}
		other.tune = func(cfg *leat.Config) {
			c.tune(cfg)
			other.place(cfg, other.hosts[int(replication.ConfigOf(cfg.Cluster).NodeID)])
		}
		other.move("a", "b")
		require.NoError(t, other.start(1, 2))
		defer other.stop(1, 2)
		for range 3 {
			other.stop(1)
			require.NoError(t, other.start(1))
		}
		c.net.Heal()
		time.Sleep(15 * time.Second) // node 1 asks its seed several times
		require.NoError(t, c.logs[1].Ready(t.Context()))
	})
}

// An empty directory takes over the id of an isolated node. That node must not keep leading its shards of one replica.
func TestReplacedNodeStops(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]int{"voter": 3, "learner": 4} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, host, health := newMovingCluster(t), fmt.Sprint("node", id), new(leat.Health)
				if c.hosts[id] = host; c.logs[id] != nil {
					c.stop(id)
				}
				place := c.tune
				c.tune = func(cfg *leat.Config) {
					place(cfg)
					cfg.Health = health
				}
				require.NoError(t, c.start(id))
				c.tune = place

				c.net.Isolate(host)
				successor, err := c.open(id, "other", faultdisk.New(9), func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Join = true })
				require.NoError(t, err)
				defer func() { require.NoError(t, successor.Close()) }()
				c.net.Heal()
				require.Eventually(t, func() bool { return health.Live() != nil }, 20*time.Second, 100*time.Millisecond)
				require.ErrorIs(t, health.Live(), base.ErrAddressConflict)
				require.Eventually(t, func() bool { return successor.Ready(t.Context()) == nil }, time.Minute, 100*time.Millisecond)
			})
		})
	}
}

// Node 3 confirms the directory of node 4, because both have missed its replacement.
func TestReplacedNodeDoesNotWaitForItsID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.hosts[4] = "node4"
		require.NoError(t, c.start(4))
		time.Sleep(3 * time.Second) // replicas move to node 4
		c.stop(4)
		for _, host := range []string{"node1", "node2", "other"} {
			c.net.Cut(host, "node3")
			c.net.Cut(host, "node4")
		}
		successor, err := c.open(4, "other", faultdisk.New(9), func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).MovedFrom = "node4:7001" })
		require.NoError(t, err)
		defer func() { require.NoError(t, successor.Close()) }()
		time.AfterFunc(5*time.Second, c.net.Heal)
		_, err = c.open(4, "node4", c.disks[4], nil)
		require.ErrorContains(t, err, "cannot register with its cluster")
		require.ErrorContains(t, err, "node id 4 is in use")
		require.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}
