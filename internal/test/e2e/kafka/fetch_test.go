package kafka

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestFetchEdges(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	_, err = log.CreateTopic(t.Context(), "good", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for range 5 {
		for n := range int32(2) {
			require.NoError(t, p.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: n, Value: make([]byte, 2000)}).FirstErr())
		}
	}
	c := kafkatest.Dial(t, addr)
	fetch := func(version int16, offset int64, maxBytes, partitionBytes int32) *kmsg.FetchRequest {
		req := kmsg.NewPtrFetchRequest()
		req.Version, req.MaxBytes, req.MinBytes, req.MaxWaitMillis = version, maxBytes, 1, 50
		rt := kmsg.NewFetchRequestTopic()
		rt.Topic = "t"
		top, err := log.Topic(t.Context(), "t")
		require.NoError(t, err)
		rt.TopicID = top.ID()
		for n := range int32(2) {
			rp := kmsg.NewFetchRequestTopicPartition()
			rp.Partition, rp.FetchOffset, rp.PartitionMaxBytes = n, offset, partitionBytes
			rt.Partitions = append(rt.Partitions, rp)
		}
		req.Topics = append(req.Topics, rt)
		return req
	}
	batches := func(resp *kmsg.FetchResponse, partition int) (n int) {
		for rest := resp.Topics[0].Partitions[partition].RecordBatches; len(rest) > 0; n++ {
			var batch []byte
			var err error
			batch, rest, err = recordbatch.Next(rest)
			require.NoError(t, err)
			_, err = recordbatch.Verify(batch)
			require.NoError(t, err)
		}
		return n
	}
	kafkatest.WithGoodClient(t, addr, "good", kafkatest.MaxHeapGrowth, func() {
		for version := int16(4); version <= 18; version++ {
			for _, tt := range []struct {
				name              string
				offset            int64
				maxBytes, perPart int32
				first, second     int
				code              int16
			}{
				{"all", 0, 1 << 20, 1 << 20, 5, 5, 0},
				{"max bytes 0", 0, 0, 1 << 20, 1, 0, 0},
				{"max bytes -1", 0, -1, 1 << 20, 5, 5, 0},
				{"max bytes max", 0, 1<<31 - 1, 1<<31 - 1, 5, 5, 0},
				{"partition bytes 0", 0, 1 << 20, 0, 1, 1, 0},
				{"partition bytes -1", 0, 1 << 20, -1, 1, 1, 0},
				{"limit of two batches", 0, 4200, 1 << 20, 2, 0, 0},
				{"the end", 5, 1 << 20, 1 << 20, 0, 0, 0},
				{"beyond the end", 6, 1 << 20, 1 << 20, 0, 0, 1},
				{"before the start", -1, 1 << 20, 1 << 20, 0, 0, 1},
				{"offset max", 1<<63 - 1, 1 << 20, 1 << 20, 0, 0, 1},
			} {
				resp := c.RoundTrip(fetch(version, tt.offset, tt.maxBytes, tt.perPart)).(*kmsg.FetchResponse)
				require.Zero(t, resp.ErrorCode)
				require.Zero(t, resp.SessionID)
				require.Equal(t, tt.code, resp.Topics[0].Partitions[0].ErrorCode, "%s, version %d", tt.name, version)
				require.Equal(t, tt.first, batches(resp, 0), "%s, version %d", tt.name, version)
				require.Equal(t, tt.second, batches(resp, 1), "%s, version %d", tt.name, version)
			}
		}
		session := fetch(12, 0, 1, 1)
		session.SessionID, session.SessionEpoch = 5, 1
		require.EqualValues(t, kerr.FetchSessionIDNotFound.Code, c.RoundTrip(session).(*kmsg.FetchResponse).ErrorCode)

		// A waiting Fetch completes immediately when its topic is deleted or a record arrives.
		for _, tt := range []struct {
			event func()
			code  int16
		}{
			{func() { require.NoError(t, p.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr()) }, 0},
			{func() { require.NoError(t, log.DeleteTopic(t.Context(), "t")) }, kerr.UnknownTopicOrPartition.Code},
		} {
			req := fetch(11, 5, 1<<20, 1<<20)
			req.MaxWaitMillis = 300_000 // beyond the deadline of the connection
			req.Topics[0].Partitions = req.Topics[0].Partitions[:1]
			if tt.code != 0 {
				req.Topics[0].Partitions[0].FetchOffset = 6
			}
			_, err := c.Write(kafkatest.Frame(req))
			require.NoError(t, err)
			time.AfterFunc(100*time.Millisecond, tt.event)
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			resp.SetVersion(11)
			require.NoError(t, resp.ReadFrom(c.ReceiveBody()))
			require.Equal(t, tt.code, resp.Topics[0].Partitions[0].ErrorCode)
		}
	})
}

// If a topic is deleted and recreated during a name-based fetch session, the session reports the
// deletion and then serves the new topic.
func TestSessionTopicDeleted(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr)
	require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("first")}).FirstErr())
	c := kafkatest.Dial(t, addr)
	fetch := func(session, epoch int32, wait time.Duration, topics ...string) *kmsg.FetchResponse {
		req := kmsg.NewPtrFetchRequest()
		req.Version, req.MaxBytes, req.MinBytes, req.MaxWaitMillis = 12, 1<<20, 1, int32(wait.Milliseconds())
		req.SessionID, req.SessionEpoch = session, epoch
		for _, name := range topics {
			rt := kmsg.NewFetchRequestTopic()
			rt.Topic = name
			rp := kmsg.NewFetchRequestTopicPartition()
			rp.PartitionMaxBytes = 1 << 20
			rt.Partitions = append(rt.Partitions, rp)
			req.Topics = append(req.Topics, rt)
		}
		return c.RoundTrip(req).(*kmsg.FetchResponse)
	}
	resp := fetch(0, 0, 0, "t")
	id := resp.SessionID
	require.Positive(t, id)
	require.NotEmpty(t, resp.Topics[0].Partitions[0].RecordBatches)
	require.NoError(t, log.DeleteTopic(ctx, "t"))
	resp = fetch(id, 1, time.Minute) // does not wait
	require.EqualValues(t, kerr.UnknownTopicOrPartition.Code, resp.Topics[0].Partitions[0].ErrorCode)
	_, err = log.CreateTopic(ctx, "t", leat.TopicConfig{})
	require.NoError(t, err)
	resp = fetch(id, 2, 0)
	require.Zero(t, resp.Topics[0].Partitions[0].ErrorCode, "recovery from the error is reported")
	require.Zero(t, resp.Topics[0].Partitions[0].HighWatermark)
	require.Empty(t, fetch(id, 3, 0).Topics)
}
