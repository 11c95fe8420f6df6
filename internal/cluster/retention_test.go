package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// Retention is requested from one node, which leads some partitions and has no replica of the
// others.
func TestAppliesRetentionEverywhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ReplicationFactor: 1, HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second}
		}))
		const partitions = 6
		topic, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions, RetentionBytes: 1})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for i := range 2 * partitions { // two batches each; the newest is retained
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: int32(i % partitions), Value: []byte("v")})
			require.NoError(t, err)
		}
		info := func(topic *leat.Topic, number int32) leat.PartitionInfo {
			t.Helper()
			p, err := topic.Partition(number)
			require.NoError(t, err)
			info, err := p.Info(t.Context())
			require.NoError(t, err)
			return info
		}
		for n := range int32(partitions) {
			require.Eventually(t, func() bool { // the cluster may be moving the partition for balance
				info := info(topic, n)
				require.EqualValues(t, 2, info.HighWatermark)
				require.EqualValues(t, 2, info.Records)
				here := len(info.Replicas) == 1 && info.Replicas[0] == 1
				return here == (info.Bytes > 0) && here == !info.MaxTimestamp.IsZero()
			}, 20*time.Second, time.Millisecond, "partition %d", n)
		}
		led := func(id int) (numbers []int32) {
			for n := range int32(partitions) {
				if c.at(id).Leads(c.partition(id, "t", n)) {
					numbers = append(numbers, n)
				}
			}
			return numbers
		}
		require.NotEmpty(t, led(1))
		require.Less(t, len(led(1)), partitions)

		res, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.Equal(t, partitions, res.Partitions)
		require.Zero(t, res.Failed)
		for id := 1; id <= c.Len(); id++ {
			topic, err := c.Node(id).Topic(t.Context(), "t")
			require.NoError(t, err)
			for _, n := range led(id) {
				require.EqualValues(t, 1, info(topic, n).LogStart, "partition %d", n)
			}
		}
		res, err = topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.Zero(t, res)

		require.NoError(t, c.Node(2).DeleteTopic(t.Context(), "t"))
		_, err = topic.ApplyRetention(t.Context())
		require.ErrorIs(t, err, leat.ErrTopicDeleted)
	})
}
