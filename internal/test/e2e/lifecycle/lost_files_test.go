package lifecycle

import (
	"errors"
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
		l, err := leat.Open(t.Context(), leat.Config{Dir: "data", Machine: seam.Machine{FS: fs}, Hooks: leat.Hooks{StorageFailed: func(err error) { failed <- err }}})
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
		cfg.Machine.RaftLogEntries, cfg.Machine.ApartBytes = 16, 1000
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

func TestNodeWithOnlyCopyIsNotRebuilt(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithSnapshots(t, nodes, leat.TopicConfig{ReplicationFactor: 1})
			id := c.Leader("t", 0)
			c.Stop(id)
			names, err := c.Disk(id).Files(simcluster.Dir, ".gbsnap")
			require.NoError(t, err)
			name, fs := slices.Min(names), c.Disk(id).FS() // of the metadata
			require.NoError(t, fs.Rename(name, "/intact"))
			err = c.TryStart(id)
			require.ErrorIs(t, err, leat.ErrCorrupt)
			require.ErrorContains(t, err, path.Base(name))
			require.ErrorContains(t, err, "put an intact copy of the file back")
			require.NoError(t, fs.Rename("/intact", name))
			c.Start(id)
			requireLargeValue(t, c.Node(id))
		})
	}
}
