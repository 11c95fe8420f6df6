package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// logContents is a Log's state as applications see it.
type logContents struct {
	topics  []leat.TopicInfo
	records map[string][]seenRecord // by topic
	rows    map[string][]seenRecord // of tables
	offsets map[leat.TopicPartition]leat.OffsetAndMetadata
}

type seenRecord struct {
	partition  int32
	offset     leat.Offset
	key, value string
}

func contentsOf(ctx context.Context, t testing.TB, l *leat.Log) (h logContents) {
	t.Helper()
	topics, err := l.Topics(ctx)
	require.NoError(t, err)
	h.records, h.rows = make(map[string][]seenRecord), make(map[string][]seenRecord)
	for _, info := range topics {
		if info.Internal {
			continue
		}
		info.Config.ReplicationFactor = 0
		info.Created = info.Created.Truncate(time.Millisecond)
		h.topics = append(h.topics, info)
		if info.Config.Table {
			table, err := l.Table(ctx, info.Name)
			require.NoError(t, err)
			for r, err := range table.Scan(ctx, leat.KeyRange{}) {
				require.NoError(t, err)
				h.rows[info.Name] = append(h.rows[info.Name], seenRecord{r.Partition, r.Offset, string(r.Key), string(r.Value)})
			}
		}
		c, err := l.NewConsumer(leat.Assign(info.Name))
		require.NoError(t, err)
		perPartition := make([][]seenRecord, info.Config.Partitions)
		for r, err := range c.RecordsToEnd(ctx) {
			require.NoError(t, err)
			perPartition[r.Partition] = append(perPartition[r.Partition], seenRecord{r.Partition, r.Offset, string(r.Key), string(r.Value)})
		}
		require.NoError(t, c.Close())
		for _, list := range perPartition {
			h.records[info.Name] = append(h.records[info.Name], list...)
		}
	}
	h.offsets, err = l.GroupOffsets(ctx, "g")
	require.NoError(t, err)
	return h
}

// retried is a batch of an idempotent producer that lost the response.
type retried struct {
	batch []byte
	at    int64
}

func (r *retried) send(t testing.TB, conn net.Conn) (int64, error) {
	t.Helper()
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 30_000
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic = "plain"
	part := kmsg.NewProduceRequestTopicPartition()
	part.Partition, part.Records = 1, r.batch
	topic.Partitions = append(topic.Partitions, part)
	req.Topics = append(req.Topics, topic)
	resp := kafkatest.Wrap(t, conn).RoundTrip(req).(*kmsg.ProduceResponse)
	got := resp.Topics[0].Partitions[0]
	return got.BaseOffset, kerr.ErrorForCode(got.ErrorCode)
}

// fillStandalone gives a standalone Log every kind of state.
func fillStandalone(ctx context.Context, t testing.TB, l *leat.Log) (retry retried) {
	t.Helper()
	for name, cfg := range map[string]leat.TopicConfig{
		"plain": {Partitions: 3}, "trimmed": {Partitions: 1}, "empty": {Partitions: 4},
		"compacted": {Partitions: 2, CleanupPolicy: leat.Compact}, "own": {Partitions: 3, DedicatedShards: 2},
		"table": {Partitions: 2, CleanupPolicy: leat.Compact, Table: true},
	} {
		_, err := l.CreateTopic(ctx, name, cfg)
		require.NoError(t, err)
	}
	p, err := l.NewProducer()
	require.NoError(t, err)
	rng := rand.New(rand.NewPCG(1, 2))
	large := make([]byte, 300<<10) // goes to the value log
	for i := range 200 {
		value := fmt.Append(nil, "value", i)
		if i%40 == 0 {
			for j := range large {
				large[j] = byte(rng.Uint32())
			}
			value = large
		}
		for _, topic := range []string{"plain", "trimmed", "compacted", "own", "table"} {
			p.Produce(ctx, leat.Record{Topic: topic, Key: fmt.Append(nil, "k", i%37), Value: value}, nil)
		}
		if i%20 == 0 {
			require.NoError(t, p.Flush(ctx))
		}
	}
	require.NoError(t, p.Close())
	topic, err := l.Topic(ctx, "trimmed")
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(ctx, 55))
	for _, name := range []string{"compacted", "table"} {
		topic, err = l.Topic(ctx, name)
		require.NoError(t, err)
		_, err = topic.Compact(ctx)
		require.NoError(t, err)
	}
	g, err := l.JoinGroup(ctx, "g", []string{"plain"})
	require.NoError(t, err)
	for n := 0; n < 60; {
		records, err := g.Poll(ctx, 20)
		require.NoError(t, err)
		n += len(records)
		g.Mark(records...)
	}
	require.NoError(t, g.Close())

	addr, dial := leattest.ServeKafkaInMemory(t, l)
	conn, err := dial(ctx, "", addr)
	require.NoError(t, err)
	o := recordbatch.FinishOptions{ProducerID: 100_000, ProducerEpoch: 1}
	retry.batch = batchtest.OfValues(t, o, time.Now().UnixMilli(), "once", "and once")
	retry.at, err = retry.send(t, conn)
	require.NoError(t, err)
	client := kafkatest.Client(t, addr, kgo.Dialer(dial), kgo.TransactionalID("x"), kgo.DefaultProduceTopic("plain"))
	for i, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint("in transaction ", i))).FirstErr())
		require.NoError(t, client.EndTransaction(ctx, commit))
	}
	return retry
}

// A cluster bootstrapped from a standalone Log keeps all its state and replicates it automatically.
func TestStandaloneLogBecomesCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		var before logContents
		var retry retried
		filled := false
		c := newCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			if node != 1 || filled {
				return
			}
			filled = true
			alone := *cfg
			alone.Cluster = nil
			l, err := leat.Open(ctx, alone)
			require.NoError(t, err)
			retry = fillStandalone(ctx, t, l)
			before = contentsOf(ctx, t, l)
			require.Len(t, before.rows["table"], 37)
			require.NoError(t, l.Close())
		}))
		for id := 1; id <= 3; id++ {
			require.Equal(t, before, contentsOf(ctx, t, c.Node(id)), "node %d", id)
		}
		at, err := int64(-1), error(kerr.NotLeaderForPartition)
		for ; errors.Is(err, kerr.NotLeaderForPartition); time.Sleep(10 * time.Millisecond) { // the leadership may be moving to another node
			conn, derr := c.Dial(ctx, "", c.ClientAddrs()[c.Leader("plain", 1)-1])
			require.NoError(t, derr)
			at, err = retry.send(t, conn)
		}
		require.NoError(t, err)
		require.Equal(t, retry.at, at)

		awaitFactor(t, ctx, c.Node(1), 3)
		awaitEqual(t, c)
		c.Kill(1)
		require.Equal(t, before, contentsOf(ctx, t, c.Node(2)))
		c.Start(1)
		p, err := c.Node(3).NewProducer()
		require.NoError(t, err)
		for i := range 10 {
			for _, topic := range []string{"plain", "trimmed", "compacted", "own", "empty"} {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: topic, Key: fmt.Append(nil, i), Value: []byte("new")})
				require.NoError(t, err)
			}
		}
		require.NoError(t, p.Close())
		awaitEqual(t, c)
		now := contentsOf(ctx, t, c.Node(1))
		for topic, records := range now.records {
			if topic != "compacted" { // new records may have replaced old ones there
				old := slices.DeleteFunc(records, func(r seenRecord) bool { return r.value == "new" })
				require.Equal(t, len(before.records[topic]), len(old), topic)
				for i, r := range old {
					require.Equal(t, before.records[topic][i], r, topic)
				}
			}
		}
	})
}

// awaitEqual waits until all replicas of each shard are identical.
func awaitEqual(t testing.TB, c *testCluster) {
	t.Helper()
	info, err := c.Node(1).ClusterInfo(t.Context())
	require.NoError(t, err)
	for _, s := range info.Shards[1:] {
		require.Eventually(t, func() bool {
			first, at, err := c.at(1).ShardHash(base.ShardID(s.ID))
			if err != nil {
				return false
			}
			for id := 2; id <= 3; id++ {
				sum, applied, err := c.at(id).ShardHash(base.ShardID(s.ID))
				if err != nil || sum != first || applied != at {
					return false
				}
			}
			return true
		}, 2*time.Minute, 20*time.Millisecond, "shard %d", s.ID)
	}
}

// An idempotent Kafka producer and a group member continue at the same address through the
// conversion, and each record is delivered once.
func TestClientsSurviveStandaloneConversion(t *testing.T) {
	t.Parallel()
	ctx := kafkatest.Context(t)
	seeds := map[uint64]string{1: addrtest.Free(t)}
	cfg := nodeConfig(t, 1, t.TempDir(), seeds)
	addr := replication.ConfigOf(cfg.Cluster).ClientAddr
	l, err := leat.Open(ctx, leat.Config{Dir: cfg.Dir})
	require.NoError(t, err)
	_, err = l.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", addr)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- l.ServeKafka(ctx, ln) }()

	producer := kafkatest.Client(t, addr, kgo.DefaultProduceTopic("t"), kgo.MetadataMinAge(10*time.Millisecond))
	member := kafkatest.Client(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.MetadataMinAge(10*time.Millisecond),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	const n = 100
	produce := func(from int) {
		t.Helper()
		for i := from; i < from+n; i++ {
			require.NoError(t, producer.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(i))).FirstErr())
		}
	}
	seen := make(map[string]int)
	consume := func() {
		t.Helper()
		for _, r := range kafkatest.Consume(ctx, t, member, n) {
			seen[string(r.Value)]++
		}
		require.NoError(t, member.CommitUncommittedOffsets(ctx))
	}
	produce(0)
	consume()
	const timeout = "consumer.session.timeout.ms"
	set := kmsg.NewPtrIncrementalAlterConfigsRequest()
	value := "50000"
	set.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: timeout, Value: &value}}}}
	altered, err := set.RequestWith(ctx, producer)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(altered.Resources[0].ErrorCode))
	require.NoError(t, l.Close())
	require.ErrorIs(t, <-served, leat.ErrClosed)

	l, err = leat.Open(ctx, cfg)
	require.NoError(t, err)
	produce(n)
	consume()
	require.Len(t, seen, 2*n)
	for value, times := range seen {
		require.Equal(t, 1, times, value)
	}
	require.Len(t, committedValues(t, l, "t"), 2*n)
	ask := kmsg.NewPtrDescribeConfigsRequest()
	ask.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", ConfigNames: []string{timeout}}}
	response, err := ask.RequestWith(ctx, producer)
	require.NoError(t, err)
	require.Len(t, response.Resources[0].Configs, 1)
	require.Equal(t, value, *response.Resources[0].Configs[0].Value)
	producer.Close()
	member.Close()
	require.NoError(t, l.Close())
}
