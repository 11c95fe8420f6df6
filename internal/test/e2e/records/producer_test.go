package records

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestProduceSyncReturnsOffsets(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{Partitions: 1})
	p, err := l.NewProducer()
	require.NoError(t, err)
	for i := range 5 {
		m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "orders", Value: []byte("a")}, leat.Record{Topic: "orders", Value: []byte("b")})
		require.NoError(t, err)
		require.Equal(t, leat.Offset(2*i), m[0].Offset)
		require.Equal(t, leat.Offset(2*i+1), m[1].Offset)
	}
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "nope"})
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
}

func TestProduceCallbacksComeInOrder(t *testing.T) {
	for _, acks := range []leat.Acks{leat.AcksAll, leat.AcksLeader} {
		l := fixture.Open(t, leat.Config{})
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4})
		p, err := l.NewProducer(leat.WithAcks(acks), leat.WithPartitioner(leat.ManualPartitioner), leat.WithBatchBytes(600), leat.WithBufferBytes(bufferBytesMin))
		require.NoError(t, err)
		next := make([]leat.Offset, 4)
		var done atomic.Int64
		const n = 20000
		for i := range n {
			p.Produce(t.Context(), leat.Record{Topic: "t", Partition: int32(i % 4), Value: fmt.Append(nil, i)}, func(m leat.RecordMetadata, err error) {
				if err != nil || m.Offset != next[m.Partition] {
					t.Errorf("partition %d: offset %d, err %v, want offset %d", m.Partition, m.Offset, err, next[m.Partition])
				}
				next[m.Partition]++
				done.Add(1)
			})
		}
		require.NoError(t, p.Flush(t.Context()))
		require.Equal(t, int64(n), done.Load())
		for i := range int32(4) {
			part, err := topic.Partition(i)
			require.NoError(t, err)
			info, err := part.Info(t.Context())
			require.NoError(t, err)
			require.Equal(t, leat.Offset(n/4), info.HighWatermark)
		}
	}
}

func TestProduceSyncFromManyGoroutines(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
	p, err := l.NewProducer()
	require.NoError(t, err)
	var mu sync.Mutex
	seen := map[leat.RecordMetadata]bool{}
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range 100 {
				m, err := p.ProduceSync(context.Background(), leat.Record{Topic: "t", Value: []byte("v")})
				if err != nil {
					t.Error(err)
					return
				}
				k := leat.RecordMetadata{Partition: m[0].Partition, Offset: m[0].Offset}
				mu.Lock()
				if seen[k] {
					t.Errorf("%v twice", k)
				}
				seen[k] = true
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	require.Len(t, seen, 1600)
}

func BenchmarkProduceAsync(b *testing.B) {
	for _, size := range []int{100, 1024} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			l, err := leat.Open(b.Context(), leat.Config{Dir: b.TempDir()})
			require.NoError(b, err)
			defer l.Close()
			fixture.CreateTopic(b, l, "t", leat.TopicConfig{Partitions: 6})
			p, err := l.NewProducer()
			require.NoError(b, err)
			v := make([]byte, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			var failed atomic.Int64
			cb := func(_ leat.RecordMetadata, err error) {
				if err != nil {
					failed.Add(1)
				}
			}
			for b.Loop() {
				p.Produce(b.Context(), leat.Record{Topic: "t", Value: v}, cb)
			}
			require.NoError(b, p.Flush(b.Context()))
			require.Zero(b, failed.Load())
		})
	}
}

func BenchmarkProduceSync(b *testing.B) {
	for _, writers := range []int{1, 64} {
		b.Run(fmt.Sprint(writers), func(b *testing.B) {
			l := fixture.Open(b, leat.Config{Dir: b.TempDir()})
			fixture.CreateTopic(b, l, "t", leat.TopicConfig{Partitions: 6})
			p, err := l.NewProducer()
			require.NoError(b, err)
			v := make([]byte, 1024)
			var left atomic.Int64
			left.Store(int64(b.N))
			b.ReportAllocs()
			b.ResetTimer()
			var wg sync.WaitGroup
			for range writers {
				wg.Go(func() {
					for left.Add(-1) >= 0 {
						if _, err := p.ProduceSync(b.Context(), leat.Record{Topic: "t", Value: v}); err != nil {
							b.Error(err)
						}
					}
				})
			}
			wg.Wait()
			m := fixture.Store(l).Metrics()
			b.ReportMetric(float64(m.AppendedRecords)/float64(m.AppendedBatches), "records/batch")
		})
	}
}

func TestProduceAcceptsRecordAtSizeLimit(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{MaxMessageBytes: 1000})
	p, err := l.NewProducer()
	require.NoError(t, err)
	taken := 0
	for n := 880; n < 960; n++ {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: make([]byte, n)})
		if err == nil {
			taken = n
			continue
		}
		var tooLarge *leat.RecordTooLargeError
		require.ErrorAs(t, err, &tooLarge)
		require.Equal(t, 1000, tooLarge.Limit)
	}
	part, err := topic.Partition(0)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, leat.Offset(taken-880+1), info.HighWatermark, "all up to the limit, none above")
	local := fixture.StoredPartition(t, l, "t", 0)
	var f storetype.Fetch
	require.NoError(t, local.Read(&f, info.HighWatermark-1, 1))
	require.Len(t, f.Batches[0], 1000)
}

func TestCallbacksMayPanicAndCallBackIn(t *testing.T) {
	var panics atomic.Int64
	l := fixture.Open(t, leat.Config{Hooks: leat.Hooks{CallbackPanicked: func(r any, stack []byte) {
		if r != "boom" || len(stack) == 0 {
			t.Errorf("%v", r)
		}
		panics.Add(1)
	}}})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	var again atomic.Int64
	for i := range 100 {
		p.Produce(t.Context(), leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) {
			p.Produce(context.Background(), leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) { again.Add(1) })
			if i%10 == 0 {
				panic("boom")
			}
		})
	}
	require.NoError(t, p.Flush(t.Context()))
	require.NoError(t, p.Flush(t.Context()), "the second for what callbacks produced")
	require.Equal(t, int64(10), panics.Load())
	require.Equal(t, int64(100), again.Load())
}

func TestLingerBatchesRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		p, err := l.NewProducer(leat.WithLinger(10 * time.Millisecond))
		require.NoError(t, err)
		start := time.Now()
		var done atomic.Int64
		for range 5 {
			p.Produce(t.Context(), leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) {
				if d := time.Since(start); d != 10*time.Millisecond {
					t.Errorf("stored after %v", d)
				}
				done.Add(1)
			})
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		require.Equal(t, int64(5), done.Load())
		require.Equal(t, int64(1), fixture.Store(l).Metrics().AppendedBatches)

		start = time.Now()
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
		require.NoError(t, err)
		require.Zero(t, time.Since(start), "a synchronous call does not linger")
		p.Produce(t.Context(), leat.Record{Topic: "t"}, nil)
		require.NoError(t, p.Flush(t.Context()))
		require.Zero(t, time.Since(start), "nor does Flush")
		p.Produce(t.Context(), leat.Record{Topic: "t"}, nil)
		require.NoError(t, l.Close(), "nor Close")
	})
}

func TestLogAppendTimeAndTopicCompression(t *testing.T) {
	l := fixture.Open(t, leat.Config{AutoCreateTopics: true, TopicDefaults: leat.TopicConfig{TimestampType: leat.LogAppendTime, Compression: leat.Zstd}})
	p, err := l.NewProducer()
	require.NoError(t, err)
	before := time.Now().Truncate(time.Millisecond)
	m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "made-on-first-use", Timestamp: time.UnixMilli(5), Value: make([]byte, 5000)})
	require.NoError(t, err)
	require.False(t, m[0].Timestamp.Before(before))
	c, err := l.NewConsumer(leat.Assign("made-on-first-use"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.True(t, rs[0].Timestamp.Equal(m[0].Timestamp))
	topic, err := l.Topic(t.Context(), "made-on-first-use")
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Less(t, info.Bytes, int64(500))
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "__transaction_state"})
	require.ErrorIs(t, err, leat.ErrInvalidName)
}

func TestProducerForgetsDeletedTopic(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.NoError(t, err)
	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.NoError(t, err)
	require.Equal(t, leat.Offset(0), m[0].Offset, "the new topic shows nothing of the old one")
}

func TestCompressionLevels(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	value := make([]byte, 64<<10)
	for i := range value {
		value[i] = byte(i*i>>7) ^ byte(i>>3)
	}
	size := func(opts ...leat.ProducerOption) int64 {
		topic := fixture.CreateTopic(t, l, fmt.Sprint("t", rand.Uint64()), leat.TopicConfig{})
		p, err := l.NewProducer(opts...)
		require.NoError(t, err)
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: topic.Name(), Value: value})
		require.NoError(t, err)
		infos, err := topic.PartitionInfos(t.Context())
		require.NoError(t, err)
		return infos[0].Bytes
	}
	plain := size()
	for _, codec := range []leat.Compression{leat.Gzip, leat.LZ4, leat.Zstd} {
		require.Less(t, size(leat.WithCompression(codec), leat.WithCompressionLevel(9)), plain, "%v", codec)
		require.LessOrEqual(t, size(leat.WithCompression(codec), leat.WithCompressionLevel(9)), size(leat.WithCompression(codec), leat.WithCompressionLevel(1)), "%v", codec)
	}
	for _, opts := range [][]leat.ProducerOption{
		{leat.WithCompressionLevel(-1)},
		{leat.WithCompression(leat.Gzip), leat.WithCompressionLevel(10)},
		{leat.WithCompression(leat.Zstd), leat.WithCompressionLevel(23)},
	} {
		_, err := l.NewProducer(opts...)
		require.ErrorIs(t, err, leat.ErrInvalidConfig)
	}
}
