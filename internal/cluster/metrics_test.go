package cluster_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestMetrics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		topic, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6, MinInSyncReplicas: 3})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for n := range 6 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte{byte(n)}})
			require.NoError(t, err)
		}
		sum := func() (all leat.ClusterMetrics) {
			for id := 1; id <= c.Len(); id++ {
				l := c.Node(id)
				if l == nil {
					continue
				}
				m := l.Metrics().Cluster
				require.EqualValues(t, id, m.NodeID)
				all.Nodes = max(all.Nodes, m.Nodes)
				all.FencedNodes = max(all.FencedNodes, m.FencedNodes)
				all.OfflinePartitions = max(all.OfflinePartitions, m.OfflinePartitions)
				all.PartitionLeaders += m.PartitionLeaders
				all.ShardReplicas += m.ShardReplicas
				all.ShardLeaders += m.ShardLeaders
				all.UnderReplicatedPartitions += m.UnderReplicatedPartitions
				all.UnderMinInSyncPartitions += m.UnderMinInSyncPartitions
				all.Proposals += m.Proposals
				all.LeaderChanges += m.LeaderChanges
				if m.Controller {
					all.NodeID++
				}
			}
			return all
		}
		var m leat.ClusterMetrics
		require.Eventually(t, func() bool {
			m = sum()
			return m.PartitionLeaders == topic.NumPartitions() && m.NodeID == 1 && m.OfflinePartitions == 0 &&
				m.ShardReplicas == 3*m.ShardLeaders && m.UnderReplicatedPartitions == 0 && m.UnderMinInSyncPartitions == 0
		}, 20*time.Second, 10*time.Millisecond)
		require.Equal(t, 3, m.Nodes)
		require.Zero(t, m.FencedNodes)
		require.GreaterOrEqual(t, m.Proposals, int64(6))
		require.GreaterOrEqual(t, m.LeaderChanges, int64(m.ShardReplicas))

		c.Stop(3)
		require.Eventually(t, func() bool {
			m = sum()
			return m.FencedNodes == 1 && m.PartitionLeaders == 6 && m.UnderReplicatedPartitions == 6 && m.UnderMinInSyncPartitions == 6 && m.OfflinePartitions == 0
		}, 20*time.Second, 10*time.Millisecond)
		// Writes to partitions below min.insync.replicas are rejected, for embedded producers and
		// Kafka clients.
		short, err := c.Node(1).NewProducer(leat.WithDeliveryTimeout(time.Second))
		require.NoError(t, err)
		_, err = short.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")})
		require.ErrorIs(t, err, leat.ErrNotEnoughReplicas)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[0]), kgo.Dialer(c.Dial), kgo.RecordRetries(1))
		require.NoError(t, err)
		defer client.Close()
		_, _, err = client.ProducerID(t.Context()) // before any sink can wait for it under a sync.Mutex
		require.NoError(t, err)
		ctx := kafkatest.Context(t)
		for err = kerr.NotLeaderForPartition; errors.Is(err, kerr.NotLeaderForPartition); time.Sleep(10 * time.Millisecond) { // the leader may have just changed
			require.NoError(t, ctx.Err())
			err = client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("v")}).FirstErr()
		}
		require.ErrorIs(t, err, kerr.NotEnoughReplicas)

		// min.insync.replicas applies only to acks=all.
		for _, l := range []*leat.Log{c.Node(1), c.Node(2)} { // one of them does not lead the partition
			for _, acks := range []leat.Acks{leat.AcksLeader, leat.AcksNone} {
				p, err := l.NewProducer(leat.WithAcks(acks), leat.WithPartitioner(leat.ManualPartitioner))
				require.NoError(t, err)
				_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")})
				require.NoError(t, err)
				require.NoError(t, p.Flush(t.Context()))
			}
		}
		lax, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[0]), kgo.Dialer(c.Dial), kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		require.NoError(t, err)
		defer lax.Close()
		require.NoError(t, lax.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("v")}).FirstErr())

		c.Stop(2) // one node is not a quorum
		require.Eventually(t, func() bool { return sum().OfflinePartitions == 6 }, 20*time.Second, 10*time.Millisecond)
	})
}
