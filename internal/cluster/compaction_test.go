package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// All replicas of a topic are compacted, even through a node without a replica.
func TestCompactsAllReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ReplicationFactor: 2, HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1, CleanupPolicy: leat.Compact, DedicatedShards: 1})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for range 200 { // one batch and Raft entry each; the Raft log keeps the last 64
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte("k"), Value: []byte("v")})
			require.NoError(t, err)
		}
		has, without := nodesOf(t, c.Cluster, "t", 0)
		require.Len(t, has, 2)
		_, err = c.partition(without, "t", 0).Local()
		require.ErrorIs(t, err, engine.ErrNoReplica)
		for _, id := range has {
			require.Eventually(t, func() bool { // everything is applied and the Raft log is compacted
				c.at(id).ReleaseSpace(t.Context(), 0)
				replica, err := local.Open(c.partition(id, "t", 0))
				if err != nil {
					return false
				}
				found, err := replica.Cleanable(store.CompactOptions{})
				return err == nil && found.Bytes > 1000
			}, 20*time.Second, time.Millisecond)
		}
		asked := c.Node(without)
		topic, err := asked.Topic(t.Context(), "t")
		require.NoError(t, err)
		res, err := topic.Compact(t.Context())
		require.NoError(t, err)
		require.Equal(t, 2, res.Partitions)
		require.GreaterOrEqual(t, res.RecordsRemoved, int64(2))
		for id := 1; id <= 3; id++ {
			removed := c.Node(id).Metrics().Compaction.RecordsRemoved
			require.Equal(t, id != without, removed > 0, "node %d removed %d", id, removed)
		}

		c.Stop(has[0])
		res, err = topic.Compact(t.Context())
		require.ErrorContains(t, err, fmt.Sprintf("node %d", has[0]))
		require.ErrorContains(t, err, "partitions [0]")
		require.Equal(t, 1, res.Partitions)

		deletes, err := asked.CreateTopic(t.Context(), "deletes", leat.TopicConfig{ReplicationFactor: 1})
		require.NoError(t, err)
		_, err = deletes.Compact(t.Context())
		var ce *leat.ConfigError
		require.ErrorAs(t, err, &ce)
		require.NoError(t, asked.DeleteTopic(t.Context(), "t"))
		_, err = topic.Compact(t.Context())
		require.ErrorIs(t, err, leat.ErrTopicDeleted)
	})
}

// A batch cannot be compacted while its entry is in the Raft log, which a quiet shard truncates by age.
func TestQuietShardCompactsWithoutRetentionChecks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := leattest.NewClock(time.Now())
		l := newCluster(t, 1, leattest.WithClock(clock), leattest.WithConfig(func(cfg *leat.Config) {
			cfg.RetentionCheckInterval, cfg.CompactionInterval = -1, time.Minute
		})).Node(1)
		_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{CleanupPolicy: leat.Compact})
		require.NoError(t, err)
		for range 10 {
			require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
				return tx.Produce(leat.Record{Topic: "t", Key: []byte("k"), Value: []byte("v")})
			}))
		}
		for range 10 {
			clock.Advance(15 * time.Minute)
			time.Sleep(time.Second)
		}
		require.Positive(t, l.Metrics().Compaction.RecordsRemoved)
	})
}
