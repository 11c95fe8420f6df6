package privacy

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

type cluster struct {
	*fixture.Cluster
	t     *testing.T
	disks sync.Map // by node
}

func withCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		c.Cluster = fixture.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Logger, seam.Of(cfg).ApartBytes = slog.New(slog.DiscardHandler), apartBytes
			cfg.Cluster, cfg.CompactionInterval = &replication.Config{ShardsPerFactor: 2}, 0
			c.disks.Store(node, seam.Of(cfg).FS)
		}))
		c.SlowAll(replicationtest.Link{Latency: 500 * time.Microsecond})
		test(t, c)
	})
}

func (c *cluster) disk(node int) vfs.FS {
	fsys, _ := c.disks.Load(node)
	return fsys.(vfs.FS)
}

func (c *cluster) requireErased(m markers, nodes ...int) {
	c.t.Helper()
	for _, node := range nodes {
		require.Empty(c.t, m.in(c.t, c.disk(node), simcluster.Dir), "node %d", node)
	}
}

func TestEraseCoversAllReplicas(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		d := writeData(t, c.Node(1), func() {})
		d.deleted.requireAll(t, c.disk(3), simcluster.Dir)
		d.delete(c.Node(1))
		stop := load(t, c.Node(3))
		defer stop()
		require.Empty(t, erase(t, c.Node(2)).Tombstones)
		c.requireErased(d.deleted, 1, 2, 3)
		stop()
		for node := 1; node <= 3; node++ {
			d.requireIntact(c.Node(node))
		}
	})
}

func TestEraseNamesAnUnreachableNode(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		d := writeData(t, c.Node(1), func() {})
		c.Kill(3)
		d.delete(c.Node(1))
		var failed *leat.EraseError
		require.ErrorAs(t, fixture.OnlyError(c.Node(1).Erase(t.Context(), nil)), &failed)
		require.EqualValues(t, 3, failed.Node)
		require.ErrorContains(t, failed, "on node 3: node is unreachable")
		c.requireErased(d.deleted, 1, 2)

		c.Start(3) // and receives Raft snapshots
		erase(t, c.Node(1))
		c.requireErased(d.deleted, 1, 2, 3)
		d.requireIntact(c.Node(3))
	})
}

func TestEraseReachesADistantNode(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		fixture.CreateTopic(t, c.Node(1), "rows", table(leat.AtOnce))
		c.Slow(1, 3, replicationtest.Link{Latency: 600 * time.Millisecond})
		c.Slow(2, 3, replicationtest.Link{Latency: 600 * time.Millisecond})
		time.Sleep(30 * time.Second)
		erase(t, c.Node(1))
	})
}

func TestEraseNamesANodeWhoseDiskHangs(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		fixture.CreateTopic(t, c.Node(1), "rows", table(leat.AtOnce))
		c.HangDisk(3)
		defer c.RepairDisk(3)
		_, err := c.Node(1).Erase(t.Context(), nil)
		require.ErrorContains(t, err, "node 3: no write to the disk has completed")
	})
}

func TestEraseBesideADrainAndARestart(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		d := writeData(t, c.Node(1), func() {})
		d.delete(c.Node(1))
		added := c.AddNode()
		drained := make(chan error, 1)
		go func() { drained <- fixture.Server(c.Node(1)).DrainNode(t.Context(), 3) }()
		restart := sync.OnceFunc(func() { c.Kill(2); c.Start(2) })
		_, err := c.Node(1).Erase(t.Context(), func(p leat.EraseProgress) {
			if p.Node == 2 && p.Step != "starting" {
				restart()
			}
		})
		require.NoError(t, err)
		c.requireErased(d.deleted, 1, 2, 3, added)
		require.NoError(t, <-drained)
		c.requireErased(d.deleted, added)
		d.requireIntact(c.Node(added))
	})
}

func TestEraseFailsWithoutAQuorum(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		fixture.CreateTopic(t, c.Node(1), "rows", table(0))
		c.Kill(2, 3)
		_, err := c.Node(1).Erase(t.Context(), nil)
		for _, want := range []string{"on node 1: waiting for replicas to catch up", "on node 2: node is unreachable", "on node 3: node is unreachable"} {
			require.ErrorContains(t, err, want)
		}
	})
}

func TestMaxCompactionLagErasesOnAllReplicas(t *testing.T) {
	withCluster(t, func(t *testing.T, c *cluster) {
		cfg, m := table(leat.AtOnce), markers{}
		cfg.MaxCompactionLag = time.Minute
		fixture.CreateTopic(t, c.Node(1), "rows", cfg)
		for _, size := range sizes {
			key := m.new("key", 0)
			put(t, c.Node(1), "rows", key, m.new("value", size))
			put(t, c.Node(1), "rows", key, nil)
		}
		m.requireAll(t, c.disk(2), simcluster.Dir)
		time.Sleep(11 * time.Minute)
		c.requireErased(m, 1, 2, 3)
	})
}
