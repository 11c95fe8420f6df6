package cluster_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/replication"
)

// rotting is a cluster of three nodes with the topic "t", whose partitions each have a shard.
type rotting struct {
	*simcluster.Cluster
	t       *testing.T
	ctx     context.Context
	stores  sync.Map     // the latest *store.Store, by node
	nodes   sync.Map     // the latest *cluster.Node
	logger  *slog.Logger // of the nodes that start from now on
	records int
	samples [][]byte // a part of the first value of each partition
	all     [][]byte // a part of each value
}

// newRotting stores records of 256 KiB in each partition.
func newRotting(t *testing.T, topic leat.TopicConfig, records int, scrubDelay time.Duration) *rotting {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	c := &rotting{t: t, ctx: ctx}
	c.Cluster = simcluster.New(t, 3, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(node int, cfg *leat.Config) {
		seam.Of(cfg).StoreOpened = func(s *store.Store) { c.stores.Store(node, s) }
		seam.Of(cfg).Opened = func(n seam.Node) { c.nodes.Store(node, n) }
		seam.Of(cfg).ScrubDelay, cfg.Cluster = scrubDelay, &replication.Config{DisableBalancing: true}
		cfg.Logger = cmp.Or(c.logger, cfg.Logger)
		cfg.MemTableBytes = 64 << 20 // a disk is full with 512 MiB free
	}}})
	for node := 1; node <= 3; node++ {
		c.Disk(node).SetCapacity(8 << 30)
	}
	c.Start(1, 2, 3)
	topic.DedicatedShards = int(topic.Partitions)
	_, err := c.Node(1).CreateTopic(ctx, "t", topic)
	require.NoError(t, err)
	random := rand.NewChaCha8([32]byte{})
	for i := range int(topic.Partitions) * records {
		value := make([]byte, 256<<10)
		_, err = random.Read(value)
		require.NoError(t, err)
		c.produce(1, int32(i/records), value)
		c.all = append(c.all, value[1000:1064])
		if i%records == 0 {
			c.samples = append(c.samples, value[1000:1064])
		}
	}
	time.Sleep(5 * time.Second) // the preferred nodes lead
	return c
}

func (c *rotting) produce(node int, partition int32, value []byte) {
	p, err := c.Node(node).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(c.t, err)
	_, err = p.ProduceSync(c.ctx, leat.Record{Topic: "t", Partition: partition, Value: value})
	require.NoError(c.t, err)
	require.NoError(c.t, p.Close())
	c.records++
}

// rot empties a node's caches, and corrupts its first record of each partition.
func (c *rotting) rot(node int) { c.rotValues(node, c.samples...) }

// rotValues empties a node's caches, and corrupts the records that contain the samples.
func (c *rotting) rotValues(node int, samples ...[]byte) {
	c.Restart(node)
	time.Sleep(8 * time.Second)
	for _, sample := range samples {
		files, err := c.Disk(node).Rot(simcluster.Dir, sample, ".log")
		require.NoError(c.t, err)
		require.NotEmpty(c.t, files)
	}
}

func (c *rotting) shards() []leat.ShardInfo {
	info, err := c.Node(1).ClusterInfo(c.ctx)
	require.NoError(c.t, err)
	return info.Shards[1:]
}

func (c *rotting) awaitFactor(factor int) {
	for slices.ContainsFunc(c.shards(), func(s leat.ShardInfo) bool { return len(s.Replicas) != factor }) {
		require.NoError(c.t, c.ctx.Err())
		time.Sleep(time.Second)
	}
}

func (c *rotting) alerts(node int) string { return fmt.Sprint(c.Node(node).Alerts()) }

func (c *rotting) requireAllRecords() { c.requireAllRecordsAt(2) }

func (c *rotting) requireAllRecordsAt(node int) {
	consumer, err := c.Node(node).NewConsumer(leat.Assign("t"), leat.StartAt(leat.AtOffset(0)))
	require.NoError(c.t, err)
	defer consumer.Close()
	read := 0
	for _, err := range consumer.RecordsToEnd(c.ctx) {
		require.NoError(c.t, err)
		read++
	}
	require.Equal(c.t, c.records, read)
}

// Only the Raft snapshot of the drain reads the corrupt record.
func TestDrainOfACorruptLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 20, time.Hour)
		leader := c.shards()[0].Preferred
		c.rot(int(leader))
		require.Equal(t, leader, c.shards()[0].Leader)
		require.NoError(t, c.Node(c.AddNode()).DrainNode(c.ctx, leader))
		c.Restart(int(leader))
		c.requireAllRecords()
	})
}

func TestDrainOfACorruptOnlyReplicaRaisesAnAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 20, time.Hour)
		node := c.shards()[0].Preferred
		c.rot(int(node))
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		defer cancel()
		require.ErrorIs(t, c.Node(1).DrainNode(ctx, node), context.DeadlineExceeded)
		require.Contains(t, fmt.Sprint(c.Node(int(node)).Alerts()), "cannot rebuild a corrupt replica")
	})
}

// Each voter has a hole at another offset, and only the reads that precede a removal find two of them.
func TestVotersWithHolesAllStayAndServeEveryRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 4, time.Hour)
		outsider := c.AddNode()
		for node := 1; node <= 3; node++ {
			c.rotValues(node, c.all[node])
		}
		c.requireAllRecordsAt(1)
		time.Sleep(10 * time.Second)
		require.Contains(t, c.alerts(1)+c.alerts(2)+c.alerts(3), "no live, intact replica to rebuild it from")
		for node := 1; node <= outsider; node++ {
			c.requireAllRecordsAt(node)
			require.Zero(t, c.Node(node).Metrics().Cluster.ReplicasReplaced)
		}

		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.ConsumeTopics("t"),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		require.NoError(t, err)
		defer client.Close()
		for next := 0; next < c.records; {
			fetches := client.PollFetches(c.ctx)
			require.NoError(t, fetches.Err())
			for _, r := range fetches.Records() {
				require.Equal(t, c.all[next], r.Value[1000:1064])
				next++
			}
		}
	})
}

func TestHoleOfAnOnlyReplicaFailsAConsumerOnAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 2, time.Hour)
		node := int(c.shards()[0].Preferred)
		c.rot(node)
		consumer, err := c.Node(node%3+1).NewConsumer(leat.Assign("t"), leat.StartAt(leat.AtOffset(0)))
		require.NoError(t, err)
		for range 2 {
			_, err = consumer.Poll(c.ctx, 10)
			var corrupt *leat.CorruptRecordsError
			require.ErrorAs(t, err, &corrupt)
			require.Equal(t, []leat.Offset{0, 1}, []leat.Offset{corrupt.Offset, corrupt.Next})
		}
		require.Contains(t, c.alerts(node), `run "leat salvage"`)
	})
}

// Node 2 is to keep the only replica of one shard, and nobody has read its holes.
func TestLowerFactorKeepsAnIntactReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 3}, 1, time.Hour)
		c.rot(2)
		require.NoError(t, c.Node(1).SetDefaultReplicationFactor(c.ctx, 1))
		c.awaitFactor(1)
		c.requireAllRecords()
	})
}

func TestRestartRemembersARefusedRebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1}, 1, 30*time.Second)
		c.Stop(3)
		c.rot(2)
		time.Sleep(30 * time.Second)
		c.Restart(2)
		time.Sleep(5 * time.Second) // the scrub has not begun
		require.Contains(t, fmt.Sprint(c.Node(2).Alerts()), "cannot rebuild a corrupt replica")
	})
}

func TestAlertOfAnOnlyReplicaLastsAsLongAsItsHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 1, 30*time.Second)
		node := int(c.shards()[0].Preferred)
		c.rot(node)
		time.Sleep(30 * time.Second)
		require.Contains(t, c.alerts(node), "corrupt replica")
		c.Restart(node)
		time.Sleep(5 * time.Second)
		require.Contains(t, c.alerts(node), "corrupt replica")
		require.NoError(t, c.Node(node).DeleteTopic(c.ctx, "t"))
		time.Sleep(20 * time.Second)
		require.NotContains(t, c.alerts(node), "corrupt replica")
	})
}

func TestLowerFactorKeepsAQuorumWithDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 3}, 1, time.Hour)
		c.Disk(2).Occupy()
		c.Disk(2).SetCapacity(8<<30 + 400<<20)
		time.Sleep(20 * time.Second)
		require.NoError(t, c.Node(1).SetDefaultReplicationFactor(c.ctx, 2))
		c.awaitFactor(2)
		for partition := range int32(3) {
			c.produce(1, partition, []byte("value"))
		}
	})
}
