package leat

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// produceCopies sends one Produce with n copies of a zstd batch of one record, and counts the error codes.
func produceCopies(t *testing.T, c *kafkatest.Conn, topic string, n int, value []byte, headers []Header) map[int16]int {
	batch := batchtest.New(t, recordbatch.FinishOptions{Codec: recordbatch.Zstd, ProducerID: -1}, func(b *recordbatch.Builder) error {
		return b.Append(1, []byte("k"), value, headers)
	})
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 60_000
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: topic}}
	for range n {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Records: batch})
	}
	codes := make(map[int16]int)
	for _, p := range c.RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions {
		codes[p.ErrorCode]++
	}
	return codes
}

func TestProduceBoundsRecompressedBatches(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Compression: Uncompressed})
	c := kafkatest.Dial(t, listenForTables(t, l, WithKafkaLimits(KafkaLimits{MemoryBytes: 4 << 20, RequestBytes: 1 << 20, FetchBytes: 1 << 20})))
	value := make([]byte, 1_000_000)
	require.Equal(t, map[int16]int{0: 4, kerr.RequestTimedOut.Code: 6}, produceCopies(t, c, "t", 10, value, nil))
	for ctx := kafkatest.Context(t); produceCopies(t, c, "t", 1, value, nil)[0] == 0; {
		require.NoError(t, ctx.Err(), "the budget was not released")
	}
}

func TestProduceBoundsDecodedHeaders(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	c := kafkatest.Dial(t, listenForTables(t, l))
	headers := make([]Header, recordbatch.DefaultMaxDecompressedBytes/recordbatch.DecodedHeaderBytes+1)
	require.Equal(t, map[int16]int{kerr.MessageTooLarge.Code: 1}, produceCopies(t, c, "t", 1, nil, headers))
	require.Equal(t, map[int16]int{0: 1}, produceCopies(t, c, "t", 1, nil, headers[1:]))
}

func TestConsumerBoundsDecompressedBytes(t *testing.T) {
	const batches, perPoll = 10, 8
	l, ctx := openTest(t, Config{}), kafkatest.Context(t)
	mustTopic(t, l, "t", TopicConfig{})
	value := make([]byte, decompressedBytesMax/perPoll)
	require.Equal(t, map[int16]int{0: batches}, produceCopies(t, kafkatest.Dial(t, listenForTables(t, l)), "t", batches, value, nil))
	c, err := l.NewConsumer(Assign("t"))
	require.NoError(t, err)
	for _, want := range []int{perPoll, batches - perPoll} {
		rs, err := c.Poll(ctx, 0)
		require.NoError(t, err)
		require.Equal(t, want, len(rs))
	}
	require.NoError(t, c.SeekToBeginning())
	for _, err := range c.Records(ctx) {
		require.NoError(t, err)
		break
	}
	require.Equal(t, perPoll-1, len(c.left.records), "records that were read ahead")
}
