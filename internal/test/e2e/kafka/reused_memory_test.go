package kafka

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// Buffers for batches read from disk are reused after sending. Concurrent clients that read
// repeatedly, at different speeds, still get the right data.
func TestFetchMemoryIsReused(t *testing.T) {
	t.Parallel()
	ctx := kafkatest.Context(t)
	// The tail holds one batch, so that nearly everything comes from disk.
	log, err := leat.Open(ctx, leat.Config{Dir: t.TempDir(), TailCacheBytes: 1})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	const partitions, records = 3, 36
	_, err = log.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: partitions, MaxMessageBytes: 4 << 20})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	value := func(partition int32, offset int64) []byte { // sizes below, at and above the pool's size classes
		seed := strconv.Itoa(int(partition)) + "/" + strconv.FormatInt(offset, 10) + ";"
		return bytes.Repeat([]byte(seed), 100<<(offset%12))
	}
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(2<<20), kgo.MaxBufferedRecords(1))
	for at := range int64(records) {
		for partition := range int32(partitions) {
			r := &kgo.Record{Topic: "t", Partition: partition, Value: value(partition, at)}
			require.NoError(t, p.ProduceSync(ctx, r).FirstErr())
		}
	}
	var g errgroup.Group
	for reader := range 4 {
		g.Go(func() error {
			for range 2 {
				c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
					kgo.FetchMaxBytes(int32(100_000*(1+reader*10))), kgo.FetchMaxPartitionBytes(int32(50_000*(1+reader*5))))
				if err != nil {
					return err
				}
				for n := 0; n < partitions*records; {
					f := c.PollFetches(ctx)
					if err := f.Err(); err != nil {
						c.Close()
						return err
					}
					f.EachRecord(func(r *kgo.Record) {
						n++
						if !bytes.Equal(r.Value, value(r.Partition, r.Offset)) {
							t.Errorf("partition %d offset %d: %d bytes that are another record's", r.Partition, r.Offset, len(r.Value))
						}
					})
				}
				c.Close()
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
}

// A Produce request's buffer is reused once the tail cache releases its batches, but not while a
// reader holds them. Consumers get the right data whether they keep up or lag.
func TestProduceMemoryIsReused(t *testing.T) {
	t.Parallel()
	ctx := kafkatest.Context(t)
	log, err := leat.Open(ctx, leat.Config{Dir: t.TempDir(), TailCacheBytes: 1 << 20})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	const partitions, producers, records = 3, 2, 400
	_, err = log.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: partitions})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	value := func(n int64) []byte { return bytes.Repeat(strconv.AppendInt(nil, n, 36), int(1000+n*7%9000)) }
	var g errgroup.Group
	for producer := range int64(producers) {
		p := kafkatest.Client(t, addr, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DefaultProduceTopic("t"))
		g.Go(func() error {
			for n := producer; n < producers*records; n += producers {
				p.Produce(ctx, &kgo.Record{Key: strconv.AppendInt(nil, n, 10), Value: value(n)}, func(_ *kgo.Record, err error) {
					if err != nil {
						t.Errorf("record %d: %v", n, err)
					}
				})
			}
			return p.Flush(ctx)
		})
	}
	for range 2 {
		c := kafkatest.Client(t, addr, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		g.Go(func() error {
			for n := 0; n < producers*records; {
				f := c.PollFetches(ctx)
				if err := f.Err(); err != nil {
					return err
				}
				f.EachRecord(func(r *kgo.Record) {
					n++
					k, err := strconv.ParseInt(string(r.Key), 10, 64)
					if err != nil || !bytes.Equal(r.Value, value(k)) {
						t.Errorf("partition %d offset %d: record %s has another's value", r.Partition, r.Offset, r.Key)
					}
				})
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
}
