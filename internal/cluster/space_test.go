package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// Most of a partition is deleted through a node that does not lead it. Every replica deletes the
// records and frees the disk space.
func TestRetentionReleasesSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{RetentionBytes: 1 << 20})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		value := make([]byte, 64<<10)
		for range 200 {
			p.Produce(t.Context(), leat.Record{Topic: "t", Value: value}, nil)
		}
		require.NoError(t, p.Flush(t.Context()))
		awaitPreferred(t, c.Cluster)
		lead := c.Leader("t", 0)
		topic, err := c.Node(lead%3+1).Topic(t.Context(), "t")
		require.NoError(t, err)
		res, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, res.Partitions)
		require.Positive(t, res.RecordsRemoved)
		require.Greater(t, res.BytesRemoved, res.RecordsRemoved*int64(len(value)))
		require.Equal(t, res.RecordsRemoved, c.Node(lead).Metrics().Retention.RecordsRemoved)
		for id := 1; id <= c.Len(); id++ {
			topic, err := c.Node(id).Topic(t.Context(), "t")
			require.NoError(t, err)
			part, err := topic.Partition(0)
			require.NoError(t, err)
			require.Eventually(t, func() bool {
				info, err := part.Info(t.Context())
				require.NoError(t, err)
				return info.LogStart > 0 && info.Bytes < 2<<20 && info.HighWatermark == 200
			}, 10*time.Second, time.Millisecond)
			// Batches still in the Raft log's tail are deferred: at most the deleted ones, plus any
			// that the producer proposed twice on a slow machine.
			c.at(id).ReleaseSpace(t.Context(), 1)
			n, err := c.partition(id, "t", 0).DeferredBytes()
			require.NoError(t, err)
			require.Less(t, n, int64(2*200*len(value)))
		}
		// From any node.
		other, err := c.Node(c.Leader("t", 0)%3+1).Topic(t.Context(), "t")
		require.NoError(t, err)
		part, err := other.Partition(0)
		require.NoError(t, err)
		require.NoError(t, part.DeleteRecords(t.Context(), 195))
		require.Eventually(t, func() bool {
			info, err := part.Info(t.Context())
			require.NoError(t, err)
			return info.LogStart == 195
		}, 10*time.Second, time.Millisecond)
		require.ErrorIs(t, part.DeleteRecords(t.Context(), 1000), leat.ErrOffsetOutOfRange)
	})
}
