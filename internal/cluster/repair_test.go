package cluster_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/raftmeta"
)

func TestCorruptOnlyReplicaRaisesAnAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 1, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) {
			seam.Of(cfg).ApartBytes, seam.Of(cfg).ScrubDelay = 2000, 10*time.Second
		}}})
		c.Start(1)
		l, ctx := c.Node(1), t.Context()
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		value := bytes.Repeat([]byte("value "), 500)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Value: value})
		require.NoError(t, err)
		require.Empty(t, l.Alerts())

		_, err = c.Disk(1).Rot(simcluster.Dir, value)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Contains(t, fmt.Sprint(l.Alerts()), "node 1 cannot rebuild a corrupt replica")
		require.Contains(t, fmt.Sprint(l.Alerts()), `run "leat salvage"`)
		require.False(t, l.Metrics().Cluster.DiskAlarm)
	})
}

// rotKeys stops a node, and corrupts its sstables that begin with the first data shard's key of a kind.
func (c *rotting) rotKeys(node int, kind byte) {
	key := keys.Shard(kind, base.ShardID(c.shards()[0].ID))
	c.Stop(node)
	c.rotKey(node, key)
}

// rotKey flips a bit in the sstables that contain a key, and returns their paths.
func (c *rotting) rotKey(node int, key []byte) []string {
	rotten, err := c.Disk(node).Rot(simcluster.Dir, key, "", ".log", ".values", ".blob", ".gbsnap")
	require.NoError(c.t, err)
	require.NotEmpty(c.t, rotten)
	return rotten
}

// startSalvaging starts a node, and opens it again if it stops at the damage.
func (c *rotting) startSalvaging(node int) {
	c.Start(node)
	time.Sleep(5 * time.Second)
	if c.Node(node).Metrics().Storage.Failed {
		c.Restart(node)
	}
	time.Sleep(30 * time.Second)
}

func TestDamagedSSTableStopsItsNodeUntilItIsSalvaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 3}, 1, 30*time.Second)
		s, _ := c.stores.Load(2)
		require.NoError(t, s.(*store.Store).Flush()) // the new sstables are in no cache
		synctest.Wait()
		for _, file := range c.rotKey(2, keys.Shard(keys.KindMember, base.ShardID(c.shards()[0].ID))) {
			require.NoError(t, c.Disk(2).SpoilSector(file, 0)) // the flipped bit may be in a block that only Open reads
		}
		time.Sleep(40 * time.Second) // the scrub has run
		require.Contains(t, c.alerts(2), "node 2 is out of service")
		for partition := range int32(3) {
			c.produce(1, partition, []byte("without node 2"))
		}
		err := c.Node(2).Close()
		require.ErrorIs(t, err, leat.ErrStorageFailed)
		require.ErrorIs(t, err, db.ErrSalvageDue)

		c.Restart(2)
		time.Sleep(10 * time.Second)
		require.Empty(t, c.Node(2).Alerts())
		require.Zero(t, c.Node(2).Metrics().Cluster.ReplicasReplaced)
		c.requireAllRecords()
	})
}

// The applied indexes of all shards are in one file.
func TestLostReplicasAreReplacedAsOneRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 5}, 1, time.Hour)
		c.rotKeys(2, keys.KindShard)
		c.startSalvaging(2)
		require.Empty(t, c.Node(2).Alerts())
		require.EqualValues(t, 5, c.Node(2).Metrics().Cluster.ReplicasReplaced)
		require.False(t, c.Node(2).Metrics().Cluster.DiskAlarm)
		c.Stop(3)
		c.produce(2, 0, []byte("needs the new replica's vote"))
		c.requireAllRecords()
	})
}

// The latency makes each step of the repair last long enough to be seen.
func TestHealthyRepairReportsNoFailure(t *testing.T) {
	for name, damage := range map[string]func(c *rotting){
		"corrupt record": func(c *rotting) { c.rot(2) },
		"lost replica":   func(c *rotting) { c.rotKeys(2, keys.KindShard); c.Start(2) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, 15*time.Second)
				var logged fixture.LogBuffer
				c.logger = slog.New(slog.NewTextHandler(&logged, nil))
				c.Network().SlowAll(faultnet.Conditions{Latency: 20 * time.Millisecond})
				damage(c)
				for c.Node(2).Metrics().Cluster.ReplicasReplaced == 0 {
					require.NoError(t, c.ctx.Err())
					if c.Node(2).Metrics().Storage.Failed {
						c.Restart(2)
					}
					require.NotContains(t, c.alerts(2), "cannot")
					time.Sleep(20 * time.Millisecond)
				}
				require.Contains(t, logged.String(), "rebuilding it from other replicas")
				require.NotRegexp(t, `level=(WARN|ERROR) msg="(cannot|starting replica)`, logged.String())
			})
		})
	}
}

func TestLostReplicaWaitsForAQuorumWithoutVoting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, time.Hour)
		c.rotKeys(2, keys.KindShard)
		c.Stop(3)
		c.startSalvaging(2)
		require.Contains(t, c.alerts(2), "start the nodes that are down (3)")
		require.Zero(t, c.shards()[0].Leader)
		c.Start(3)
		c.requireAllRecords() // from other nodes
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 1, c.Node(2).Metrics().Cluster.ReplicasReplaced)
		require.Empty(t, c.Node(2).Alerts())
	})
}

// No key of the shard tells the id of its replica, so the salvage marks replica 0.
func TestLostReplicaWithoutRaftStateDoesNotStartEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, time.Hour)
		shard := base.ShardID(c.shards()[0].ID)
		c.Stop(2)
		s, err := store.Open(db.Options{Dir: simcluster.Dir, FS: c.Disk(2).FS()})
		require.NoError(t, err)
		replicas, err := s.Replicas()
		require.NoError(t, err)
		require.NoError(t, s.RemoveReplica(shard, replicas[1].Replica))
		require.NoError(t, s.Close())
		c.rotKey(2, keys.Shard(keys.KindShard, shard))
		c.startSalvaging(2)
		require.Empty(t, c.Node(2).Alerts())
		require.EqualValues(t, 1, c.Node(2).Metrics().Cluster.ReplicasReplaced)
	})
}

func TestLostReplicaIsNoSurvivor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, time.Hour)
		c.rotKeys(2, keys.KindShard)
		c.Stop(3)
		c.startSalvaging(2)
		c.Stop(1)
		c.Stop(2)
		m := *seam.Of(new(c.PowerOn(2)))
		report, err := recovery.Recover(c.ctx, recovery.Config{Dir: simcluster.Dir, Lost: []uint64{1, 3}, FS: m.FS, RaftFS: multiraft.NewFS(m.FS), Network: m.Network})
		require.NoError(t, err)
		require.Equal(t, []base.ShardID{raftmeta.MetadataShard}, report.Goes)
		require.Len(t, report.LostPartitions, 1)
	})
}

func TestLostReplicaThatCannotBeReplacedRaisesAnAlert(t *testing.T) {
	for factor, remedy := range map[int]string{1: `run "leat salvage"`, 2: `run "leat cluster recover"`} {
		t.Run(fmt.Sprint("factor ", factor), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: factor}, 1, time.Hour)
				node := int(c.shards()[0].Preferred)
				c.rotKeys(node, keys.KindShard)
				c.startSalvaging(node)
				require.Contains(t, c.alerts(node), remedy)
				require.Zero(t, c.Node(node).Metrics().Cluster.ShardReplicas)
				require.Equal(t, 1, c.Node(node%3+1).Metrics().Cluster.OfflinePartitions)
				require.NoError(t, c.Node(node).DeleteTopic(c.ctx, "t"))
				time.Sleep(20 * time.Second)
				require.Empty(t, c.Node(node).Alerts())
			})
		})
	}
}

func TestLostMetadataReplicaIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, time.Hour)
		c.Stop(2)
		c.rotKey(2, keys.Shard(keys.KindRaftMeta, raftmeta.MetadataShard))
		c.startSalvaging(2)
		require.NotZero(t, c.Node(2).Metrics().Storage.Damages)
		require.Empty(t, c.Node(2).Alerts())
		c.Stop(3)
		c.produce(2, 0, []byte("needs the new replica's vote"))
		c.requireAllRecords()
	})
}
