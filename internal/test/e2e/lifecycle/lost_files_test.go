package lifecycle

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestIdleLogWithDeletedDirectoryIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, failed := faultdisk.NewMem(), make(chan error, 1)
		fs.UseUnixRules()
		l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "data", Hooks: leat.Hooks{StorageFailed: func(err error) { failed <- err }}}, seam.Machine{FS: fs}))
		require.NoError(t, err)
		require.NoError(t, errors.Join(l.Ready(t.Context()), fs.RemoveAll("data")))
		require.ErrorIs(t, l.Ready(t.Context()), leat.ErrStorageFailed)
		require.ErrorContains(t, <-failed, "deleted or moved")
		require.ErrorIs(t, l.Close(), leat.ErrStorageFailed)
	})
}

var largeValue = strings.Repeat("v", 2000)

// clusterWithSnapshots returns a cluster with snapshots of the metadata, and with largeValue in the value log.
func clusterWithSnapshots(t *testing.T, nodes int, topic leat.TopicConfig) *simcluster.Cluster {
	c := simcluster.New(t, nodes, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) {
		seam.Of(cfg).RaftLogEntries, seam.Of(cfg).ApartBytes = 16, 1000
	}}})
	c.Start([]int{1, 2, 3}[:nodes]...)
	fixture.CreateTopic(t, c.Node(1), "t", topic)
	fixture.Produce(t, c.Node(1), "t", 0, largeValue)
	for i := range 20 {
		require.NoError(t, c.Node(1).AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.Retention = time.Duration(1+i) * time.Hour }))
	}
	time.Sleep(time.Second)
	return c
}

func requireLargeValue(t *testing.T, l *leat.Log) {
	records, err := fixture.NewConsumer(t, l, leat.Assign("t")).Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	require.Equal(t, largeValue, string(records[0].Value))
}

// truncateFiles empties the files whose names contain part, and returns their paths.
func truncateFiles(t *testing.T, disk *faultdisk.Disk, part string) []string {
	names, err := disk.Files(simcluster.Dir, part)
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		f, err := disk.FS().Create(name, "")
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	return names
}

func TestNodeWithLostFilesRebuilds(t *testing.T) {
	deleted := func(dir string) func(*testing.T, *simcluster.Cluster) {
		return func(t *testing.T, c *simcluster.Cluster) {
			c.Disk(3).UseUnixRules()
			require.NoError(t, c.Disk(3).FS().RemoveAll(path.Join(simcluster.Dir, dir)))
			fixture.Produce(t, c.Node(1), "t", 0, "the others continue")
			time.Sleep(3 * time.Second)
			require.ErrorIs(t, c.Node(3).Ready(t.Context()), leat.ErrStorageFailed)
			c.Stop(3)
		}
	}
	for name, lose := range map[string]func(*testing.T, *simcluster.Cluster){
		"snapshots":      func(t *testing.T, c *simcluster.Cluster) { c.Stop(3); truncateFiles(t, c.Disk(3), ".gbsnap") },
		"value log":      func(t *testing.T, c *simcluster.Cluster) { c.Stop(3); truncateFiles(t, c.Disk(3), ".values") },
		"raft directory": deleted("raft"),
		"data directory": deleted(""),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clusterWithSnapshots(t, 3, leat.TopicConfig{})
				lose(t, c)
				c.Start(3)
				time.Sleep(10 * time.Second)
				c.Restart(3)
				c.Stop(1)
				fixture.Produce(t, c.Node(3), "t", 0, "needs the vote of node 3")
				c.Isolate(3)
				requireLargeValue(t, c.Node(3))
			})
		})
	}
}

// metadataSnapshot returns the path of a node's Raft snapshot of the metadata.
func metadataSnapshot(t *testing.T, c *simcluster.Cluster, id int) string {
	names, err := c.Disk(id).Files(simcluster.Dir, ".gbsnap")
	require.NoError(t, err)
	return slices.Min(names)
}

func TestMetadataWithoutAnotherQuorumIsNotReplaced(t *testing.T) {
	for nodes, remedy := range map[int]string{1: "restore a backup", 2: `run "leat cluster recover"`} {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithSnapshots(t, nodes, leat.TopicConfig{ReplicationFactor: 1})
			id := c.Leader("t", 0)
			c.Stop(id)
			name, fs := metadataSnapshot(t, c, id), c.Disk(id).FS()
			require.NoError(t, fs.Rename(name, "/intact"))
			err := c.TryStart(id)
			require.ErrorIs(t, err, leat.ErrCorrupt)
			require.ErrorContains(t, err, path.Base(name))
			require.ErrorContains(t, err, "put an intact copy of the file back")
			require.ErrorContains(t, err, remedy)
			require.NoError(t, fs.Rename("/intact", name))
			c.Start(id)
			requireLargeValue(t, c.Node(id))
		})
	}
}

func TestNodeWithBadSectorsInRaftFilesKeepsItsOnlyReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithSnapshots(t, 3, leat.TopicConfig{ReplicationFactor: 1})
		id := c.Leader("t", 0)
		c.Stop(id)
		snapshot := metadataSnapshot(t, c, id)
		require.NoError(t, c.Disk(id).SpoilSector(snapshot, 0))
		for _, name := range []string{"dragonboat.ds", "NODEHOST.ID"} {
			require.NoError(t, c.Disk(id).SpoilSector(path.Join(simcluster.Dir, "raft", name), 0))
		}
		c.Start(id)
		time.Sleep(10 * time.Second)
		require.Empty(t, c.Node(id).Alerts())
		_, err := c.Disk(id).Size(snapshot)
		require.ErrorIs(t, err, os.ErrNotExist)

		c.Restart(id)
		c.Stop(id%3 + 1)
		fixture.CreateTopic(t, c.Node(id), "needs-the-new-vote", leat.TopicConfig{ReplicationFactor: 1})
		requireLargeValue(t, c.Node(id))
	})
}

func TestOneReadErrorInARaftFileIsInvisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithSnapshots(t, 1, leat.TopicConfig{})
		for _, name := range []string{metadataSnapshot(t, c, 1), path.Join(simcluster.Dir, "raft", "dragonboat.ds")} {
			c.Stop(1)
			failed := c.Disk(1).FailRead(name, 0)
			c.Start(1)
			require.True(t, failed(), name)
		}
	})
}

func TestStaleDirectoryWithCorruptMetadataIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithSnapshots(t, 3, leat.TopicConfig{ReplicationFactor: 1})
		id := c.Leader("t", 0)
		c.Stop(id)
		old := c.Disk(id).Save()
		c.Start(id)
		c.Stop(id)
		c.Disk(id).Restore(old)
		require.NoError(t, c.Disk(id).FS().Remove(metadataSnapshot(t, c, id)))
		require.ErrorContains(t, c.TryStart(id), "data directory is stale")
	})
}
