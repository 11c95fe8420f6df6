package records

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// produceCopies sends one Produce with n copies of a zstd batch of one record, and counts the error codes.
func produceCopies(t *testing.T, c *kafkatest.Conn, topic string, n int, value []byte, headers []leat.Header) map[int16]int {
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
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Compression: leat.Uncompressed})
	c := kafkatest.Dial(t, leattest.ServeKafka(t, fixture.Server(l), leat.WithKafkaLimits(leat.KafkaLimits{MemoryBytes: 4 << 20, RequestBytes: 1 << 20, FetchBytes: 1 << 20})))
	value := make([]byte, 1_000_000)
	require.Equal(t, map[int16]int{0: 4, kerr.RequestTimedOut.Code: 6}, produceCopies(t, c, "t", 10, value, nil))
	for ctx := kafkatest.Context(t); produceCopies(t, c, "t", 1, value, nil)[0] == 0; {
		require.NoError(t, ctx.Err(), "the budget was not released")
	}
}

func TestProduceBoundsDecodedHeaders(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	c := kafkatest.Dial(t, leattest.ServeKafka(t, fixture.Server(l)))
	headers := make([]leat.Header, recordbatch.DefaultMaxDecompressedBytes/recordbatch.DecodedHeaderBytes+1)
	require.Equal(t, map[int16]int{kerr.MessageTooLarge.Code: 1}, produceCopies(t, c, "t", 1, nil, headers))
	require.Equal(t, map[int16]int{0: 1}, produceCopies(t, c, "t", 1, nil, headers[1:]))
}
