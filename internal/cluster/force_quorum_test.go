package cluster_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/recovery"
)

// awaitLed waits until shards have leaders and are not being reassigned.
func (i *diskCluster) awaitLed(id int, shards ...base.ShardID) {
	i.t.Helper()
	var info leat.ClusterInfo
	require.Eventually(i.t, func() bool {
		var err error
		info, err = i.logs[id].ClusterInfo(i.t.Context())
		require.NoError(i.t, err)
		return !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool {
			return slices.Contains(shards, base.ShardID(s.ID)) && (s.Leader == 0 || s.Moving)
		})
	}, time.Minute, 20*time.Millisecond, "%+v", &info)
}

// awaitInSync waits until all replicas have caught up.
func (i *diskCluster) awaitInSync() {
	i.t.Helper()
	require.Eventually(i.t, func() bool {
		behind := 0
		for _, l := range i.logs {
			behind += l.Metrics().Cluster.UnderReplicatedPartitions
		}
		return behind == 0
	}, time.Minute, 20*time.Millisecond)
}

// crashAtSync cuts a node's power at its next write, and waits until its Log is closed.
func (i *diskCluster) crashAtSync(id int) {
	i.t.Helper()
	name, off := fmt.Sprintf("node%d", id), make(chan struct{})
	i.disks[id].AtSync(1, func() {
		i.net.Isolate(name) // isolate the node first
		i.net.Node(name).Crash()
		i.disks[id].Crash(0)
		close(off)
	})
	select {
	case <-off:
	case <-time.After(time.Minute):
		i.t.Fatalf("node %d writes nothing", id)
	}
	_ = i.logs[id].Close() // its disk and network are gone
	delete(i.logs, id)
	i.net.Rejoin(name)
}

// Two of five nodes are lost, and the metadata keeps its quorum. Shards without a quorum are
// recovered from their last replicas, one node at a time. A lost node that returns before the
// decision cancels the recovery; after it, the node is rejected forever.
func TestRecoverShardsFromLastReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 5, nil)
		c.fill(1, "t", 4, 600) // three of the topic's shards have two replicas on nodes 4 and 5
		c.awaitInSync()
		lost := []uint64{4, 5}
		c.stop(4, 5)
		c.stop(1)
		found, err := c.recover(1, lost, true)
		require.NoError(t, err)
		_, err = c.recover(1, lost, true)
		require.ErrorContains(t, err, "has already been recovered: start it")
		require.NoError(t, c.start(4, 5))
		require.NoError(t, c.start(1))
		c.awaitLed(1, found.Goes...)
		require.Len(t, readAll(t, c.logs[1], "t", 600), 600)
		c.awaitInSync()

		c.stop(4, 5)
		for _, id := range []int{1, 2, 3} {
			c.stop(id)
			found, err := c.recover(id, lost, true)
			require.NoError(t, err)
			require.True(t, found.Runs)
			require.Empty(t, found.LostPartitions)
			require.NotEmpty(t, found.Goes)
			require.NotEmpty(t, found.Copy)
			require.NoError(t, c.start(id))
			if id == 1 {
				require.Eventually(t, func() bool {
					info, err := c.logs[2].ClusterInfo(t.Context())
					require.NoError(t, err)
					return len(info.Nodes) == 3
				}, time.Minute, time.Millisecond)
				c.crashAtSync(1)
				require.NoError(t, c.start(1))
			}
			c.awaitLed(id, found.Goes...)
			require.ErrorIs(t, c.start(4, 5), leat.ErrNodeRemoved)
		}
		fillTopic(t, c.logs[3], "more", 4, 100)
		awaitFactor(t, t.Context(), c.logs[2], 3)
		info, err := c.logs[2].ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Empty(t, info.Alerts)

		c.stop(1)
		_, err = c.recover(1, lost, true)
		var majority *recovery.MajorityError
		require.True(t, errors.As(err, &majority), "%v", err)
		require.Empty(t, majority.Next)
		require.Len(t, readAll(t, c.logs[3], "t", 600), 600)
		require.Len(t, readAll(t, c.logs[2], "more", 100), 100)
	})
}
