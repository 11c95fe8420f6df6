package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// rotting is a cluster of three nodes with the topic "t", whose partitions each have a shard.
type rotting struct {
	*simcluster.Cluster
	t       *testing.T
	ctx     context.Context
	records int
	samples [][]byte // a part of the first value of each partition
}

// newRotting stores records of 256 KiB in each partition.
func newRotting(t *testing.T, topic leat.TopicConfig, records int, scrubDelay time.Duration) *rotting {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	c := &rotting{t: t, ctx: ctx}
	c.Cluster = simcluster.New(t, 3, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) {
		cfg.Machine.ScrubDelay, cfg.Cluster = scrubDelay, &leat.ClusterConfig{DisableBalancing: true}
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
func (c *rotting) rot(node int) {
	c.Restart(node)
	time.Sleep(8 * time.Second)
	for _, sample := range c.samples {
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

func (c *rotting) requireAllRecords() {
	consumer, err := c.Node(2).NewConsumer(leat.Assign("t"), leat.StartAt(leat.AtOffset(0)))
	require.NoError(c.t, err)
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

// Node 2 rebuilds the first three shards, and is the preferred leader of one of the others.
func TestCorruptReplicaLeadsOnlyAsALastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 6}, 1, 10*time.Second)
		c.rot(2)
		requireLeaders := func(nodes ...uint64) {
			time.Sleep(25 * time.Second)
			for _, s := range c.shards()[3:] {
				require.Contains(t, nodes, s.Leader, "shard %d", s.ID)
			}
		}
		requireLeaders(1, 3)
		c.Network().Cut(c.Host(1), c.Host(3))
		requireLeaders(2)
		require.NoError(t, c.Node(2).SetDefaultReplicationFactor(c.ctx, 1))
		time.Sleep(25 * time.Second)
		for partition := range int32(6) {
			c.produce(2, partition, []byte("value"))
		}
	})
}

func TestCorruptLeaderDoesNotAlternateWithASlowDisk(t *testing.T) {
	for own, other := range map[time.Duration]time.Duration{0: 700 * time.Millisecond, 300 * time.Millisecond: 3500 * time.Millisecond} {
		t.Run(other.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newRotting(t, leat.TopicConfig{Partitions: 6}, 1, 10*time.Second)
				c.rot(2)
				c.Disk(1).Occupy()
				time.Sleep(20 * time.Second)
				c.Disk(2).SlowSync(own)
				defer c.Disk(2).Repair()
				c.Disk(3).SlowSync(other)
				defer c.Disk(3).Repair()
				terms := func() (terms []uint64) {
					for i := range int32(18) {
						c.produce(1, i%6, []byte("value"))
					}
					for _, s := range c.shards() {
						terms = append(terms, s.Term)
					}
					return terms
				}
				terms()
				settled := terms()
				require.InDeltaSlice(t, settled, terms(), 8) // the slow node can still lose an election
			})
		})
	}
}

func TestCorruptLeaderStepsAsideIfAllDisksAreSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 6}, 1, 30*time.Second)
		c.rot(2)
		for node := 1; node <= 3; node++ {
			c.Disk(node).SlowSync(300 * time.Millisecond)
			defer c.Disk(node).Repair()
		}
		for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Second) {
			c.produce(1, int32(c.records%6), []byte("value")) // an idle disk does not count as slow
		}
		for _, s := range c.shards()[3:] {
			require.Contains(t, []uint64{1, 3}, s.Leader, "shard %d", s.ID)
		}
	})
}

func TestLowerFactorKeepsAnIntactReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 6}, 1, 10*time.Second)
		c.rot(2)
		time.Sleep(20 * time.Second)
		c.Restart(2)
		time.Sleep(time.Second) // the scrub has not begun
		require.True(t, c.Node(2).Metrics().Cluster.DiskAlarm)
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

// Otherwise the alert would outlast the deletion of the corrupt data.
func TestRestartForgetsACorruptOnlyReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 1, 30*time.Second)
		node := int(c.shards()[0].Preferred)
		c.rot(node)
		time.Sleep(30 * time.Second)
		require.Contains(t, fmt.Sprint(c.Node(node).Alerts()), "corrupt replica")
		c.Restart(node)
		time.Sleep(5 * time.Second)
		require.NotContains(t, fmt.Sprint(c.Node(node).Alerts()), "corrupt replica")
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
