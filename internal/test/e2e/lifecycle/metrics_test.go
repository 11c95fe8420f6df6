package lifecycle

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestMetrics(t *testing.T) {
	l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: -1})
	before := l.Metrics()
	require.Zero(t, before.Topics)
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3, RetentionBytes: 1})
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner), leat.WithLinger(time.Hour))
	require.NoError(t, err)
	for range 5 {
		p.Produce(t.Context(), leat.Record{Topic: "t", Value: make([]byte, 1000)}, nil)
	}
	held := l.Metrics()
	require.Greater(t, held.Produce.BufferedBytes, int64(5000))
	require.Zero(t, held.Produce.Records)
	require.NoError(t, p.Flush(t.Context()))
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"}, leat.Record{Topic: "t"})
	require.NoError(t, err)

	c, err := l.NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	rs, err := c.Poll(t.Context(), 3)
	require.NoError(t, err)
	require.Len(t, rs, 3)
	n := 3
	for _, err := range c.Records(t.Context()) {
		require.NoError(t, err)
		if n++; n == 7 {
			break
		}
	}
	_, err = topic.ApplyRetention(t.Context())
	require.NoError(t, err)

	m := l.Metrics()
	require.Equal(t, 1, m.Topics)
	require.Equal(t, 3, m.Partitions)
	require.Equal(t, 1, m.Producers)
	require.Equal(t, 1, m.Consumers)
	require.Equal(t, int64(2), m.Produce.Batches)
	require.Equal(t, int64(7), m.Produce.Records)
	require.Greater(t, m.Produce.Bytes, int64(5000))
	require.Zero(t, m.Produce.FailedRecords)
	require.Zero(t, m.Produce.BufferedBytes)
	require.Equal(t, int64(2), m.Produce.BatchBytes.Count)
	require.Equal(t, float64(m.Produce.Bytes), m.Produce.BatchBytes.Sum)
	require.Equal(t, int64(2), m.Produce.Latency.Count)
	require.Positive(t, m.Produce.Latency.Sum)
	require.Less(t, m.Produce.Latency.Sum, 60.0)
	require.Equal(t, int64(7), m.Fetch.Records)
	require.Positive(t, m.Fetch.Fetches)
	require.GreaterOrEqual(t, m.Fetch.Bytes, m.Produce.Bytes)
	require.Equal(t, int64(5), m.Retention.RecordsRemoved)
	require.Equal(t, int64(1), m.Retention.Runs)
	require.Equal(t, m.Fetch.Fetches, m.Storage.TailCacheHits)
	require.Zero(t, m.Storage.TailCacheMisses)
	require.Positive(t, m.Storage.TailCacheBytes)
	require.Greater(t, m.Storage.WALBytes, m.Produce.Bytes)
	require.Positive(t, m.Storage.DiskBytes)
	require.Positive(t, m.Storage.MemTableBytes)
	require.False(t, m.Storage.Failed)
	require.Greater(t, m.Storage.CommitLatency.Count, int64(2)) // creating a topic is also a commit

	require.NoError(t, p.Close())
	require.NoError(t, c.Close())
	m = l.Metrics()
	require.Zero(t, m.Producers)
	require.Zero(t, m.Consumers)
	require.NoError(t, l.Close())
	require.Equal(t, int64(7), l.Metrics().Produce.Records)
}

func BenchmarkMetrics(b *testing.B) {
	l, err := leat.Open(b.Context(), leat.Config{Dir: b.TempDir()})
	require.NoError(b, err)
	defer l.Close()
	fixture.CreateTopic(b, l, "t", leat.TopicConfig{Partitions: 1000})
	for b.Loop() {
		l.Metrics()
	}
}

func TestMetricsStandalone(t *testing.T) {
	l, err := leat.Open(t.Context(), leat.Config{InMemory: true})
	require.NoError(t, err)
	require.Zero(t, l.Metrics().Cluster)
	require.NoError(t, l.Close())
}
