package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
)

func renewNodeID(cfg *leat.Config) {
	replication.ConfigOf(cfg.Cluster).RenewNodeID, replication.ConfigOf(cfg.Cluster).ShardsPerFactor = true, 1
}

// requireIDs checks the ids of the hosts, from host 1 on, and that the cluster has no other nodes.
func (i *diskCluster) requireIDs(want ...uint64) {
	i.t.Helper()
	var own, members []uint64
	for host := range want {
		own = append(own, i.logs[host+1].Metrics().Cluster.NodeID)
	}
	require.Equal(i.t, want, own)
	info, err := i.logs[1].ClusterInfo(i.t.Context())
	require.NoError(i.t, err)
	for _, n := range info.Nodes {
		members = append(members, n.ID)
	}
	require.ElementsMatch(i.t, want, members)
}

// The configs of the hosts never change, as in a StatefulSet.
func TestRenewNodeIDAfterRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, renewNodeID)
		c.fill(1, "t", 1, 100)
		c.stop(3, 2, 1)
		_, err := c.recover(1, []uint64{2, 3}, true)
		require.NoError(t, err)
		c.disks[2].Wipe()
		c.disks[3].Wipe()
		require.NoError(t, c.start(1, 2, 3)) // the others ask before node 1 has removed them
		c.requireIDs(1, 1002, 1003)
		awaitFactor(t, t.Context(), c.logs[1], 3)

		for _, host := range []int{1, 2} { // all of host 1's seeds have other ids; host 2 must find its own
			c.stop(host)
			c.disks[host].Wipe()
			require.NoError(t, c.start(host))
			c.requireIDs(1, 1002, 1003)
			awaitFactor(t, t.Context(), c.logs[host], 3)
		}

		// All hosts move, and find each other by the seeds.
		c.stop(1, 2, 3)
		c.tune = func(cfg *leat.Config) {
			renewNodeID(cfg)
			replication.ConfigOf(cfg.Cluster).Seeds = map[uint64]string{1: "node1:7002", 2: "node2:7002", 3: "node3:7002"}
			replication.ConfigOf(cfg.Cluster).RaftAddr = fmt.Sprintf("node%d:7002", replication.ConfigOf(cfg.Cluster).NodeID)
		}
		require.NoError(t, c.start(1, 2, 3))
		c.requireIDs(1, 1002, 1003)
		require.Len(t, readAll(t, c.logs[2], "t", 100), 100)
	})
}

func TestRenewNodeIDAfterRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, renewNodeID)
		require.NoError(t, c.start(4))
		for _, id := range []uint64{4, 1004} {
			c.requireIDs(1, 2, 3, id)
			require.NoError(t, c.logs[1].DrainNode(t.Context(), id))
			require.Eventually(t, func() bool { return c.logs[1].RemoveNode(t.Context(), id) == nil }, time.Minute, time.Second)
			c.stop(4)
			require.ErrorIs(t, c.start(4), leat.ErrNodeRemoved, "a removed node must not undo its removal by restarting")

			c.disks[4].Wipe()
			c.tune = nil
			require.ErrorIs(t, c.start(4), leat.ErrNodeRemoved, "without the option")
			c.tune = renewNodeID
			require.NoError(t, c.start(4))
		}
		c.requireIDs(1, 2, 3, 2004)
		c.stop(4)
		c.tune = nil
		require.ErrorContains(t, c.start(4), "directory belongs to node 2004")
	})
}
