package cluster_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// A node that starts on a stale directory rebuilds all replicas, whichever of its directories was
// copied. A power failure does not make a directory stale.
func TestStaleDirectoryIsRebuilt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		fillTopic(t, c.logs[1], "t", 1, 100)
		c.stop(3)
		first := c.disks[3].Save()
		c.forgetCluster(3)
		empty := c.disks[3].Save()
		c.disks[3].Restore(first)
		require.NoError(t, c.start(3))
		fillTopic(t, c.logs[1], "late", 1, 100)
		for _, old := range []faultdisk.Saved{first, empty, first} {
			c.stop(3)
			c.disks[3].Restore(old)
			require.NoError(t, c.start(3))
			awaitFactor(t, t.Context(), c.logs[3], 3)
			require.Len(t, readAll(t, c.logs[3], "late", 100), 100)
		}

		directories := func() (all []string) {
			for id := 1; id <= 3; id++ {
				all = append(all, c.setting(id, "cluster-identity"))
			}
			return all
		}
		for id, d := range c.disks {
			d.Crash(id * 33) // percent of the unsynced data
		}
		c.stop(1, 2, 3)
		before := directories()
		require.NoError(t, c.start(1, 2, 3)) // the nodes must not deadlock on each other
		require.Len(t, readAll(t, c.logs[2], "late", 100), 100)
		c.stop(1, 2, 3)
		require.Equal(t, before, directories())
	})
}

// forgetCluster resets a stopped node's identity to its state before the node joined the cluster.
func (i *diskCluster) forgetCluster(id int) {
	i.t.Helper()
	var identity map[string]any
	require.NoError(i.t, json.Unmarshal([]byte(i.setting(id, "cluster-identity")), &identity))
	for _, later := range []string{"cluster_id", "replica", "founders", "raft_addr"} {
		delete(identity, later)
	}
	before, err := json.Marshal(identity)
	require.NoError(i.t, err)
	i.disks[id].Wipe()
	s, err := store.Open(db.Options{Dir: diskClusterDir, FS: i.disks[id].FS()})
	require.NoError(i.t, err)
	require.NoError(i.t, s.Update(func(tx *store.Tx) error { return tx.Set("cluster-identity", before) }))
	require.NoError(i.t, s.Close())
}

// Records on two of three nodes survive when one of the two reverts to a stale directory while the
// other is down.
func TestStaleDirectoryWhileLeaderIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		fillTopic(t, c.logs[1], "t", 1, 100)
		c.stop(3)
		old := c.disks[3].Save()
		require.NoError(t, c.start(3))
		c.stop(2)
		fillTopic(t, c.logs[1], "late", 1, 100)
		c.stop(1, 3)

		c.disks[3].Restore(old)
		found := &logWaiter{message: "stale data directory; rebuilding all replicas from other nodes", logged: make(chan struct{})}
		c.tune = func(cfg *leat.Config) { cfg.Logger = slog.New(found) }
		opened := make(chan error, 1)
		go func() { opened <- c.start(2, 3) }()
		select {
		case <-found.logged:
		case err := <-opened:
			t.Fatalf("nodes 2 and 3 have opened without node 1: %v", err)
		}
		require.NoError(t, c.start(1))
		require.NoError(t, <-opened)
		for _, l := range c.logs {
			require.Len(t, readAll(t, l, "late", 100), 100)
		}
		awaitFactor(t, t.Context(), c.logs[3], 3)
	})
}

// setting reads a store setting from a stopped node's directory.
func (i *diskCluster) setting(id int, name string) string {
	i.t.Helper()
	s, err := store.Open(db.Options{Dir: diskClusterDir, FS: i.disks[id].FS()})
	require.NoError(i.t, err)
	v, _, err := s.Get(name)
	require.NoError(i.t, err)
	require.NoError(i.t, s.Close())
	return string(v)
}

// If the other nodes have no quorum without the stale directory, the rebuild is rejected and the
// directory is unchanged.
func TestStaleDirectoryRejectedWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		fillTopic(t, c.logs[1], "t", 1, 100)
		c.stop(2)
		old := c.disks[2].Save()
		identity, ages := c.setting(2, "cluster-identity"), c.setting(2, "cluster-ages")
		require.NoError(t, c.start(2))
		fillTopic(t, c.logs[1], "late", 1, 100)
		c.stop(2)
		newest := c.disks[2].Save()

		c.disks[2].Restore(old)
		err := c.start(2)
		var rejected *leat.DirectoryError
		require.ErrorAs(t, err, &rejected)
		require.ErrorContains(t, err, "would lose quorum without the data directory of node 2")
		require.Equal(t, identity, c.setting(2, "cluster-identity"))
		require.Equal(t, ages, c.setting(2, "cluster-ages"))
		c.disks[2].Restore(newest)
		require.NoError(t, c.start(2))
		require.Len(t, readAll(t, c.logs[2], "late", 100), 100)
	})
}

// firstFounder returns a node of a new cluster whose age no peer knows, because they were still starting when it was announced.
func (i *diskCluster) firstFounder() int {
	i.t.Helper()
	for id := range i.logs {
		known := false
		for peer := range i.logs {
			n, _ := i.nodes.Load(peer)
			if peer != id && n.(*cluster.Node).Parts.Joiner.Ages.Known(base.NodeID(id)).Age > 0 {
				known = true
			}
		}
		if !known {
			return id
		}
	}
	return 3 // the founders were ready at the same instant
}

// A node's disk was replaced. Its old directory returns while the new one is stopped and has the only replica of a shard.
func TestOldDirectoryDoesNotDiscardDataOfItsReplacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		id := c.firstFounder()
		c.stop(id)
		old := c.disks[id].Save()
		c.disks[id].Wipe()
		require.NoError(t, c.start(id))
		_, err := c.logs[id].CreateTopic(t.Context(), "single", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1, Spread: true})
		require.NoError(t, err)
		c.stop(id)
		replacement := c.disks[id].Save()

		c.disks[id].Restore(old)
		require.ErrorContains(t, c.start(id), "data directory is stale")
		c.disks[id].Restore(replacement)
		require.NoError(t, c.start(id))
	})
}

// Nodes restored from copies of different ages do not deadlock: all but the newest are rejected.
func TestStaleDirectoriesOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		fillTopic(t, c.logs[1], "t", 1, 100)
		old := make(map[int]faultdisk.Saved)
		for _, id := range []int{2, 3} {
			c.stop(id)
			old[id] = c.disks[id].Save()
			require.NoError(t, c.start(id))
		}
		c.stop(1, 2, 3)
		for id, disk := range old {
			c.disks[id].Restore(disk)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		opened := make(chan error, 1)
		waits := &logWaiter{message: "waiting for peers to confirm that the data directory is not stale", logged: make(chan struct{})}
		cfg := c.config(1)
		cfg.Logger = slog.New(waits)
		go func() {
			_, err := leat.Open(ctx, cfg)
			opened <- err
		}()
		select {
		case <-waits.logged: // otherwise the other two might ask only each other, and miss that they are stale
		case err := <-opened:
			t.Fatalf("node 1 has returned without waiting for its peers: %v", err)
		}
		err := c.start(2, 3)
		require.ErrorContains(t, err, "without the data directory of node 2")
		require.ErrorContains(t, err, "without the data directory of node 3")
		cancel()
		require.ErrorIs(t, <-opened, context.Canceled)

		_, err = c.recover(1, []uint64{2, 3}, true) // the only remaining option
		require.NoError(t, err)
		require.NoError(t, c.start(1))
		require.Len(t, readAll(t, c.logs[1], "t", 100), 100)
	})
}

func TestProducerIDsDifferAfterRollbacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var node *cluster.Node
		c := newDiskCluster(t, 1, func(cfg *leat.Config) { seam.Of(cfg).Opened = func(n seam.Node) { node = n.(*cluster.Node) } })
		c.stop(1)
		snapshot, firsts := c.disks[1].Save(), make(map[int64]bool)
		for range 4 {
			c.disks[1].Restore(snapshot)
			require.NoError(t, c.start(1))
			first, err := node.ReserveProducerIDs(t.Context())
			require.NoError(t, err)
			firsts[first] = true
			c.stop(1)
		}
		require.Greater(t, len(firsts), 2, "one pair may be equal by chance")
	})
}
