package kafka

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func BenchmarkProduce(b *testing.B) {
	log, err := leat.Open(b.Context(), leat.Config{Dir: b.TempDir()})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, log.Close()) })
	_, err = log.CreateTopic(b.Context(), "t", leat.TopicConfig{Partitions: 6})
	require.NoError(b, err)
	c := kafkatest.Client(b, leattest.ServeKafka(b, log), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(50_000))
	value := make([]byte, 1024)
	b.SetBytes(1024)
	for b.Loop() {
		c.Produce(b.Context(), &kgo.Record{Topic: "t", Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				b.Error(err)
			}
		})
	}
	require.NoError(b, c.Flush(b.Context()))
}

func BenchmarkConsume(b *testing.B) {
	log, err := leat.Open(b.Context(), leat.Config{Dir: b.TempDir()})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, log.Close()) })
	_, err = log.CreateTopic(b.Context(), "t", leat.TopicConfig{Partitions: 6})
	require.NoError(b, err)
	p, err := log.NewProducer()
	require.NoError(b, err)
	value := make([]byte, 1024)
	const stored = 500_000
	for range stored {
		p.Produce(b.Context(), leat.Record{Topic: "t", Value: value}, nil)
	}
	require.NoError(b, p.Flush(b.Context()))
	addr := leattest.ServeKafka(b, log)
	b.SetBytes(1024)
	b.ResetTimer()
	ctx := context.Background()
	for read := 0; read < b.N; {
		c := kafkatest.Client(b, addr, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		for n := 0; n < stored && read < b.N; {
			f := c.PollFetches(ctx)
			require.NoError(b, f.Err())
			n += f.NumRecords()
			read += f.NumRecords()
		}
		c.Close()
	}
}
