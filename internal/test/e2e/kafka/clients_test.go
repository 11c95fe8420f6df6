package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestProduceConsume(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	for name, codec := range map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()} {
		p := kafkatest.Client(t, addr, kgo.ProducerBatchCompression(codec))
		for i := range 20 {
			r := &kgo.Record{Topic: "orders", Key: fmt.Appendf(nil, "%s-%d", name, i), Value: []byte("value"),
				Headers: []kgo.RecordHeader{{Key: "codec", Value: []byte(name)}}}
			require.NoError(t, p.ProduceSync(ctx, r).FirstErr())
			require.GreaterOrEqual(t, r.Offset, int64(0))
		}
	}
	c := kafkatest.Client(t, addr, kgo.ConsumeTopics("orders"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	seen := make(map[string]bool)
	next := make(map[int32]int64)
	for _, r := range kafkatest.Consume(ctx, t, c, 100) {
		require.Equal(t, next[r.Partition], r.Offset)
		next[r.Partition]++
		require.Len(t, r.Headers, 1)
		require.Equal(t, "value", string(r.Value))
		seen[string(r.Key)] = true
	}
	require.Len(t, seen, 100)

	// The library reads what Kafka clients wrote, and vice versa.
	lc, err := log.NewConsumer(leat.Assign("orders"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	got := 0
	for got < 100 {
		records, err := lc.Poll(ctx, 1000)
		require.NoError(t, err)
		got += len(records)
	}
	require.NoError(t, lc.Close())
	lp, err := log.NewProducer()
	require.NoError(t, err)
	_, err = lp.ProduceSync(ctx, leat.Record{Topic: "orders", Value: []byte("from inside")})
	require.NoError(t, err)
	require.Equal(t, "from inside", string(kafkatest.Consume(ctx, t, c, 1)[0].Value))
}

func TestAcks(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	for _, acks := range []kgo.Acks{kgo.NoAck(), kgo.LeaderAck(), kgo.AllISRAcks()} {
		p := kafkatest.Client(t, addr, kgo.RequiredAcks(acks), kgo.DisableIdempotentWrite())
		for range 50 {
			p.Produce(ctx, &kgo.Record{Topic: "t", Value: []byte("v")}, func(_ *kgo.Record, err error) {
				if err != nil {
					t.Error(err)
				}
			})
		}
		require.NoError(t, p.Flush(ctx))
	}
	c := kafkatest.Client(t, addr, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	kafkatest.Consume(ctx, t, c, 150)
}

func TestAdminClient(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	addr := leattest.ServeKafka(t, log)
	adm := kadm.NewClient(kafkatest.Client(t, addr))

	retention := "86400000"
	created, err := adm.CreateTopic(ctx, 2, 1, map[string]*string{"retention.ms": &retention}, "a")
	require.NoError(t, err)
	require.EqualValues(t, 2, created.NumPartitions)
	_, err = adm.CreateTopic(ctx, 2, 1, nil, "a")
	require.ErrorIs(t, err, kerr.TopicAlreadyExists)
	_, err = adm.CreateTopic(ctx, -1, 3, nil, "b")
	require.ErrorIs(t, err, kerr.InvalidReplicationFactor)
	_, err = adm.CreateTopic(ctx, -1, -1, nil, "../b")
	require.ErrorIs(t, err, kerr.InvalidTopicException)
	_, err = adm.CreateTopic(ctx, -1, -1, nil, "__transaction_state")
	require.ErrorIs(t, err, kerr.InvalidTopicException)
	junk := "x"
	_, err = adm.CreateTopic(ctx, -1, -1, map[string]*string{"retention.ms": &junk}, "b")
	require.ErrorIs(t, err, kerr.InvalidConfig)
	valid, err := adm.ValidateCreateTopics(ctx, 1, 1, nil, "b", "__debezium-heartbeat.orders")
	require.NoError(t, err)
	require.NoError(t, valid.Error())
	topics, err := adm.ListTopics(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"a"}, topics.Names())
	require.NotZero(t, topics["a"].ID)

	parts, err := adm.UpdatePartitions(ctx, 4, "a")
	require.NoError(t, err)
	require.NoError(t, parts.Error())
	parts, err = adm.UpdatePartitions(ctx, 3, "a")
	require.NoError(t, err)
	require.ErrorIs(t, parts.Error(), kerr.InvalidPartitions)

	size := "2000"
	altered, err := adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{
		{Op: kadm.SetConfig, Name: "max.message.bytes", Value: &size}, {Op: kadm.DeleteConfig, Name: "retention.ms"}}, "a")
	require.NoError(t, err)
	require.NoError(t, altered[0].Err)
	configs, err := adm.DescribeTopicConfigs(ctx, "a")
	require.NoError(t, err)
	found := make(map[string]*kadm.Config)
	for _, c := range configs[0].Configs {
		found[c.Key] = &c
	}
	require.Equal(t, "2000", found["max.message.bytes"].MaybeValue())
	require.Equal(t, "-1", found["retention.ms"].MaybeValue())
	require.Equal(t, "DYNAMIC_TOPIC_CONFIG", found["max.message.bytes"].Source.String())
	require.Equal(t, "DEFAULT_CONFIG", found["retention.ms"].Source.String())
	brokers, err := adm.DescribeBrokerConfigs(ctx, 1)
	require.NoError(t, err)
	require.NoError(t, brokers[0].Err)

	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	begin := time.Now().Add(-time.Minute).Truncate(time.Millisecond)
	for i := range 10 {
		r := &kgo.Record{Topic: "a", Partition: 1, Value: []byte("v"), Timestamp: begin.Add(time.Duration(i) * time.Second)}
		require.NoError(t, p.ProduceSync(ctx, r).FirstErr())
	}
	err = p.ProduceSync(ctx, &kgo.Record{Topic: "a", Value: make([]byte, 3000)}).FirstErr()
	require.ErrorIs(t, err, kerr.MessageTooLarge)

	ends, err := adm.ListEndOffsets(ctx, "a")
	require.NoError(t, err)
	end, _ := ends.Lookup("a", 1)
	require.EqualValues(t, 10, end.Offset)
	after, err := adm.ListOffsetsAfterMilli(ctx, begin.Add(3*time.Second-500*time.Millisecond).UnixMilli(), "a")
	require.NoError(t, err)
	at, _ := after.Lookup("a", 1)
	require.EqualValues(t, 3, at.Offset)
	require.Equal(t, begin.Add(3*time.Second).UnixMilli(), at.Timestamp)
	latest, err := adm.ListMaxTimestampOffsets(ctx, "a")
	require.NoError(t, err)
	at, _ = latest.Lookup("a", 1)
	require.EqualValues(t, 9, at.Offset)

	var before kadm.Offsets
	before.AddOffset("a", 1, 4, -1)
	deleted, err := adm.DeleteRecords(ctx, before)
	require.NoError(t, err)
	require.NoError(t, deleted.Error())
	starts, err := adm.ListStartOffsets(ctx, "a")
	require.NoError(t, err)
	at, _ = starts.Lookup("a", 1)
	require.EqualValues(t, 4, at.Offset)

	meta, err := adm.BrokerMetadata(ctx)
	require.NoError(t, err)
	require.Len(t, meta.Brokers, 1)
	require.NotEmpty(t, meta.Cluster)

	gone, err := adm.DeleteTopics(ctx, "a", "nothing")
	require.NoError(t, err)
	require.NoError(t, gone["a"].Err)
	require.ErrorIs(t, gone["nothing"].Err, kerr.UnknownTopicOrPartition)
	_, err = log.Topic(ctx, "a")
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
}

func TestAutoCreate(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.AutoCreateTopics = true }))
	ctx := kafkatest.Context(t)
	p := kafkatest.Client(t, leattest.ServeKafka(t, log), kgo.AllowAutoTopicCreation())
	require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "new", Value: []byte("v")}).FirstErr())

	strict := leattest.New(t)
	p = kafkatest.Client(t, leattest.ServeKafka(t, strict), kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(0))
	require.ErrorIs(t, p.ProduceSync(ctx, &kgo.Record{Topic: "new", Value: []byte("v")}).FirstErr(), kerr.UnknownTopicOrPartition)
}

// A group's authorized operations are reported on request, as by Kafka without an authorizer.
func TestGroupOperations(t *testing.T) {
	c := kafkatest.Dial(t, leattest.ServeKafka(t, leattest.New(t)))
	for wanted, want := range map[bool]int32{false: -1 << 31, true: 3400} {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Version, req.Groups, req.IncludeAuthorizedOperations = 5, []string{"g"}, wanted
		require.Equal(t, want, c.RoundTrip(req).(*kmsg.DescribeGroupsResponse).Groups[0].AuthorizedOperations)
	}
}
