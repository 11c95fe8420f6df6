package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

const day = 24 * time.Hour

func open(t testing.TB, cfg leat.Config) *leat.Log {
	t.Helper()
	cfg.InMemory = cfg.Dir == ""
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func create(t testing.TB, l *leat.Log, name string, cfg leat.TopicConfig) *leat.Topic {
	t.Helper()
	topic, err := l.CreateTopic(t.Context(), name, cfg)
	require.NoError(t, err)
	return topic
}

// produce stores each value as a batch of its own.
func produce(t testing.TB, l *leat.Log, topic string, partition int32, values ...string) {
	t.Helper()
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for _, v := range values {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Partition: partition, Key: []byte(v), Value: []byte(v)})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

// bounds returns the log start offset and high watermark of a partition.
func bounds(t testing.TB, topic *leat.Topic, partition int32) [2]leat.Offset {
	t.Helper()
	p, err := topic.Partition(partition)
	require.NoError(t, err)
	info, err := p.Info(t.Context())
	require.NoError(t, err)
	return [2]leat.Offset{info.LogStart, info.HighWatermark}
}
