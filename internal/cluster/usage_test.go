package cluster_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Node 1 has four shards, of which the last two hold all the data. Balancing by count would move the
// first two to the added node.
func TestAddedNodeReceivesItsShareOfBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions, bytes = 4, 3 << 20
		c := replicationtest.NewCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) { cfg.Cluster = &replication.Config{ReplicationFactor: 1} }))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for n := range 2 * bytes / (256 << 10) {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: int32(2 + n%2), Value: make([]byte, 256<<10)})
			require.NoError(t, err)
		}
		added := c.Node(c.AddNode())
		var info leat.ClusterInfo
		require.Eventually(t, func() bool {
			info, err = added.ClusterInfo(t.Context())
			require.NoError(t, err)
			return !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Moving }) &&
				!slices.ContainsFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.Bytes < bytes || n.Leaders != partitions/2 })
		}, 30*time.Second, 50*time.Millisecond, "%+v", &info)
		require.EqualValues(t, -1, info.Shards[0].Bytes, "the metadata shard is not measured")

		topic, err := added.Topic(t.Context(), "t")
		require.NoError(t, err)
		infos, err := topic.PartitionInfos(t.Context())
		require.NoError(t, err)
		var stored int64
		for _, p := range infos {
			stored += p.Bytes // 0 without a local replica
		}
		require.Equal(t, info.Nodes[1].Bytes, stored)
	})
}
