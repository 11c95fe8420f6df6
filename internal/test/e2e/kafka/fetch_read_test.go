package kafka

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

func TestFetchOfBacklogIgnoresMinBytes(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 2}, func(x *shareTest) {
		p := x.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		for i := range int32(4) {
			require.NoError(x, p.ProduceSync(x.Context(), &kgo.Record{Topic: "t", Partition: i % 2, Value: []byte(strings.Repeat("v", 1000))}).FirstErr())
		}
		nc, err := x.dial(x.Context(), "tcp", x.addr)
		require.NoError(x, err)
		c := kafkatest.Wrap(x, nc)
		waited := func(maxBytes, partitionMax int32) time.Duration {
			req := kmsg.NewPtrFetchRequest()
			req.Version, req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 11, 5000, maxBytes, 1000
			req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{
				{Partition: 0, PartitionMaxBytes: partitionMax}, {Partition: 1, PartitionMaxBytes: partitionMax}}}}
			began := time.Now()
			require.NotEmpty(x, c.RoundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches)
			return time.Since(began)
		}
		require.Zero(x, waited(9000, 1500), "a partition's limit")
		require.Zero(x, waited(2500, 9000), "the response's limit")
		require.Equal(x, time.Second, waited(9000, 9000), "all records fit")
	})
}
