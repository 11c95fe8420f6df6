package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// batchOf returns a compressed batch of n equal records.
func batchOf(t *testing.T, codec recordbatch.Codec, n int, value []byte, headers []recordbatch.RecordHeader) []byte {
	return batchtest.New(t, recordbatch.FinishOptions{Codec: codec, ProducerID: recordbatch.NoProducerID}, func(b *recordbatch.Builder) (err error) {
		for i := 0; i < n && err == nil; i++ {
			err = b.Append(time.Now().UnixMilli(), nil, value, headers)
		}
		return err
	})
}

func produceBatch(t *testing.T, addr, topic string, partition int32, batch []byte) {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks = 9, -1
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}}}
	require.Zero(t, kafkatest.Dial(t, addr).RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
}

// A batch whose decoded size exceeds the limit is an error, for every codec and record shape.
func TestConsumeRejectsBatchOverBudget(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	addr := leattest.ServeKafka(t, newLog(t))
	for _, codec := range []recordbatch.Codec{recordbatch.Gzip, recordbatch.Snappy, recordbatch.LZ4, recordbatch.Zstd} {
		for shape, batch := range map[string][]byte{
			"value":   batchOf(t, codec, 1, make([]byte, 200<<10), nil),
			"records": batchOf(t, codec, 900, make([]byte, 20), nil),
			"headers": batchOf(t, codec, 1, nil, make([]recordbatch.RecordHeader, 5000)),
		} {
			topic := shape + codec.String()
			mustLeat(t, "", "topic", "create", topic, "--brokers", addr)
			produceBatch(t, addr, topic, 0, batch)
			for _, command := range [][]string{{"consume", "-e", topic, "--format", "."}, {"bench", "consume", "--topic", topic}} {
				command = append(command, "--brokers", addr, "--max-batch-bytes")
				require.Contains(t, failLeat(t, exitFailed, append(command, "128KiB")...), "hint: --max-batch-bytes")
				mustLeat(t, "", append(command, "256KiB")...)
			}
		}
	}
}

// One small response decodes to more than the budget. It is decoded in pieces, and nothing is lost.
func TestConsumeDecodesResponseInPieces(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	const partitions, batches, batchBytes = 2, 8, 8 << 20
	addr := leattest.ServeKafka(t, newLog(t))
	mustLeat(t, "", "topic", "create", "t", "-p", fmt.Sprint(partitions), "--brokers", addr)
	batch := batchOf(t, recordbatch.Zstd, 1, make([]byte, batchBytes), nil)
	var want []string
	for p := range int32(partitions) {
		for offset := range batches {
			produceBatch(t, addr, "t", p, batch)
			want = append(want, fmt.Sprintf("%d/%d", p, offset))
		}
	}

	budget := decodebudget.New(0)
	client := kafkatest.Client(t, addr, append(budget.Options(), kgo.ConsumeTopics("t"))...)
	fetches := client.PollFetches(testContext(t))
	require.NoError(t, fetchError(fetches))
	require.Equal(t, decodebudget.DecodedBytesMax/batchBytes, fetches.NumRecords())
	budget.Release(fetches)

	require.ElementsMatch(t, want, strings.Fields(mustLeat(t, "", "consume", "t", "-e", "--format", "%p/%o ", "--brokers", addr)))
}
