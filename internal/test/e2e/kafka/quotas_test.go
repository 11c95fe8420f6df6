package kafka

import (
	"crypto/tls"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// quotaEntity builds an entity from type and name pairs; "*" is the default.
func quotaEntity(parts ...string) (e kadm.ClientQuotaEntity) {
	for i := 0; i < len(parts); i += 2 {
		c := kadm.ClientQuotaEntityComponent{Type: parts[i]}
		if parts[i+1] != "*" {
			c.Name = &parts[i+1]
		}
		e = append(e, c)
	}
	return e
}

func setQuota(t testing.TB, adm *kadm.Client, e kadm.ClientQuotaEntity, key string, limit float64) error {
	t.Helper()
	altered, err := adm.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{Entity: e, Ops: []kadm.AlterClientQuotaOp{{Key: key, Value: limit, Remove: limit == 0}}}})
	require.NoError(t, err)
	require.Len(t, altered, 1)
	return altered[0].Err
}

// Admin clients set, describe and remove quotas, which the Log persists.
func TestClientQuotas(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	adm := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log)))
	for _, one := range []struct {
		entity kadm.ClientQuotaEntity
		key    string
		limit  float64
	}{
		{quotaEntity("user", "alice"), "consumer_byte_rate", 1 << 40},
		{quotaEntity("user", "alice"), "request_percentage", 12.5},
		{quotaEntity("client-id", "app", "user", "alice"), "producer_byte_rate", 1 << 30},
		{quotaEntity("user", "*"), "producer_byte_rate", 1 << 30},
		{quotaEntity("client-id", "*"), "controller_mutation_rate", 1000},
		{quotaEntity("ip", "127.0.0.1"), "connection_creation_rate", 10_000},
	} {
		require.NoError(t, setQuota(t, adm, one.entity, one.key, one.limit))
	}
	one := func(kind string, match kadm.QuotasMatchType, name ...string) kadm.DescribeClientQuotaComponent {
		c := kadm.DescribeClientQuotaComponent{Type: kind, MatchType: match}
		if name != nil {
			c.MatchName = &name[0]
		}
		return c
	}
	type filter = []kadm.DescribeClientQuotaComponent
	for _, tt := range []struct {
		name   string
		filter filter
		strict bool
		want   []string
	}{
		{"all", nil, false, []string{"{client-id=<default>}", "{ip=127.0.0.1}", "{user=<default>}", "{user=alice}", "{user=alice, client-id=app}"}},
		{"none", nil, true, nil},
		{"a user", filter{one("user", 0, "alice")}, false, []string{"{user=alice}", "{user=alice, client-id=app}"}},
		{"only a user", filter{one("user", 0, "alice")}, true, []string{"{user=alice}"}},
		{"the default", filter{one("user", 1)}, false, []string{"{user=<default>}"}},
		{"users", filter{one("user", 2)}, true, []string{"{user=<default>}", "{user=alice}"}},
		{"both", filter{one("user", 2), one("client-id", 0, "app")}, true, []string{"{user=alice, client-id=app}"}},
		{"addresses", filter{one("ip", 2)}, false, []string{"{ip=127.0.0.1}"}},
		{"no match", filter{one("user", 0, "bob")}, false, nil},
	} {
		described, err := adm.DescribeClientQuotas(ctx, tt.strict, tt.filter)
		require.NoError(t, err, tt.name)
		var got []string
		for _, d := range described {
			got = append(got, d.Entity.String())
		}
		require.Equal(t, tt.want, got, tt.name)
	}
	described, err := adm.DescribeClientQuotas(ctx, true, filter{one("user", 0, "alice")})
	require.NoError(t, err)
	require.Equal(t, kadm.ClientQuotaValues{{Key: "consumer_byte_rate", Value: 1 << 40}, {Key: "request_percentage", Value: 12.5}}, described[0].Values)
	for _, bad := range []filter{{one("group", 2)}, {one("user", 0)}, {one("user", 1, "x")}, {one("user", 7)}, {one("user", 2), one("user", 1)}, {one("user", 2), one("ip", 2)}} {
		_, err := adm.DescribeClientQuotas(ctx, false, bad)
		require.ErrorIs(t, err, kerr.InvalidRequest)
	}

	require.ErrorIs(t, setQuota(t, adm, quotaEntity("user", "alice"), "producer_byte_rate", -1), kerr.InvalidRequest)
	require.ErrorIs(t, setQuota(t, adm, quotaEntity("user", "alice", "ip", "*"), "producer_byte_rate", 1), kerr.InvalidRequest)
	require.ErrorIs(t, setQuota(t, adm, nil, "producer_byte_rate", 1), kerr.InvalidRequest)
	twice := kadm.AlterClientQuotaEntry{Entity: quotaEntity("user", "bob"), Ops: []kadm.AlterClientQuotaOp{{Key: "request_percentage", Value: 1}}}
	altered, err := adm.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{twice, twice})
	require.NoError(t, err)
	require.Len(t, altered, 1)
	require.ErrorIs(t, altered[0].Err, kerr.InvalidRequest)
	altered, err = adm.ValidateAlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{twice})
	require.NoError(t, err)
	require.NoError(t, altered[0].Err)
	require.NoError(t, setQuota(t, adm, quotaEntity("client-id", "*"), "controller_mutation_rate", 0))
	described, err = adm.DescribeClientQuotas(ctx, false, nil)
	require.NoError(t, err)
	require.Len(t, described, 4) // excludes bob and the entity whose quota was removed
}

// throttled is a Log with a manual clock, and a connection without a client ID.
type throttled struct {
	*kafkatest.Conn
	t     *testing.T
	clock *leattest.Clock
	log   *leat.Log
	addr  string
	waits time.Duration // total throttle time so far
}

func newThrottled(t *testing.T, key string, limit float64, opts ...leat.KafkaOption) *throttled {
	clock := leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	log := leattest.New(t, leattest.WithClock(clock))
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, setQuota(t, kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication()))), quotaEntity("client-id", "*"), key, limit))
	c := &throttled{t: t, clock: clock, log: log, addr: leattest.ServeKafka(t, log, opts...)}
	if opts == nil {
		c.Conn = kafkatest.Dial(t, c.addr)
	}
	return c
}

// wait advances the clock by the client's throttle time, after which it is served again.
func (c *throttled) wait(millis int32) {
	c.t.Helper()
	require.Positive(c.t, millis)
	require.NoError(c.t, c.clock.BlockUntil(c.t.Context(), 1)) // the connection is paused
	c.waits += time.Duration(millis) * time.Millisecond
	c.Send(kmsg.NewPtrApiVersionsRequest())
	c.clock.Advance(time.Duration(millis) * time.Millisecond)
	c.Receive(kmsg.NewPtrApiVersionsRequest())
	require.Equal(c.t, c.waits, c.log.Metrics().Kafka.Throttled.Round(time.Millisecond))
}

func (c *throttled) produce(bytes int) *kmsg.ProduceResponse {
	c.t.Helper()
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 1000
	topic, p := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	topic.Topic = "t"
	p.Records = batchtest.OfValues(c.t, recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}, c.clock.Now().UnixMilli(), string(make([]byte, bytes)))
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	resp := c.RoundTrip(req).(*kmsg.ProduceResponse)
	require.Zero(c.t, resp.Topics[0].Partitions[0].ErrorCode)
	return resp
}

func (c *throttled) fetch(from int64) *kmsg.FetchResponse {
	c.t.Helper()
	return c.RoundTrip(fetchFrom(from)).(*kmsg.FetchResponse)
}

func fetchFrom(from int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxBytes, req.SessionEpoch = 12, 1<<30, -1
	topic, p := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
	topic.Topic = "t"
	p.FetchOffset, p.PartitionMaxBytes = from, 1<<30
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	return req
}

// A producer over its quota has its batch stored and is then throttled.
func TestProducerQuota(t *testing.T) {
	c := newThrottled(t, "producer_byte_rate", 1000)
	require.Zero(t, c.produce(9_000).ThrottleMillis)
	over := c.produce(9_000).ThrottleMillis
	require.InDelta(t, 8_000, over, 500)
	c.wait(over)
	again := kafkatest.Dial(t, leattest.ServeKafka(t, c.log)) // quota usage is shared by all listeners
	other := *c
	other.Conn = again
	require.Positive(t, other.produce(9_000).ThrottleMillis)
}

// A consumer gets ten seconds of quota plus one batch. It is then throttled, and gets no records on
// another connection either.
func TestConsumerQuota(t *testing.T) {
	c := newThrottled(t, "consumer_byte_rate", 1000)
	for range 4 {
		c.produce(4_000)
	}
	two := c.fetch(0)
	require.Zero(t, two.ThrottleMillis)
	require.InDelta(t, 8_000, len(two.Topics[0].Partitions[0].RecordBatches), 500)
	third := c.fetch(2)
	require.InDelta(t, 4_000, len(third.Topics[0].Partitions[0].RecordBatches), 500)
	require.InDelta(t, 2_000, third.ThrottleMillis, 500)
	other := *c
	other.Conn = kafkatest.Dial(t, c.addr)
	none := other.fetch(3)
	require.Empty(t, none.Topics)
	require.Equal(t, third.ThrottleMillis, none.ThrottleMillis)
	require.NoError(t, c.clock.BlockUntil(t.Context(), 2)) // both connections are paused
	c.clock.Advance(11 * time.Second)
	last := c.fetch(3)
	require.Zero(t, last.ThrottleMillis)
	require.InDelta(t, 4_000, len(last.Topics[0].Partitions[0].RecordBatches), 500)
}

// A fetch session keeps its partitions even if its first response is empty because of throttling.
func TestConsumerQuotaInSession(t *testing.T) {
	c := newThrottled(t, "consumer_byte_rate", 100)
	c.produce(4_000)
	require.Positive(t, c.fetch(0).ThrottleMillis)
	other := *c
	other.Conn = kafkatest.Dial(t, c.addr)
	req := fetchFrom(0)
	req.SessionEpoch = 0
	none := other.RoundTrip(req).(*kmsg.FetchResponse)
	require.Positive(t, none.SessionID)
	require.Positive(t, none.ThrottleMillis)
	require.Empty(t, none.Topics)
	require.NoError(t, c.clock.BlockUntil(t.Context(), 2))
	c.clock.Advance(time.Minute)
	req.SessionID, req.SessionEpoch, req.Topics = none.SessionID, 1, nil
	resp := other.RoundTrip(req).(*kmsg.FetchResponse)
	require.Greater(t, len(resp.Topics[0].Partitions[0].RecordBatches), 4_000)
}

// A batch larger than the whole quota is still returned, and the client is throttled for it.
func TestConsumerQuotaOfLargeBatch(t *testing.T) {
	c := newThrottled(t, "consumer_byte_rate", 100)
	c.produce(4_000)
	resp := c.fetch(0)
	require.Greater(t, len(resp.Topics[0].Partitions[0].RecordBatches), 4_000)
	require.InDelta(t, 30_000, resp.ThrottleMillis, 1_000)
	c.wait(resp.ThrottleMillis)
}

// The request time quota throttles a client for at most one second.
func TestRequestQuota(t *testing.T) {
	c := newThrottled(t, "request_percentage", 1e-9)
	require.EqualValues(t, 1000, c.produce(1).ThrottleMillis)
	require.NoError(t, c.clock.BlockUntil(t.Context(), 1))
	c.clock.Advance(time.Second)
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 12
	require.EqualValues(t, 1000, c.RoundTrip(req).(*kmsg.MetadataResponse).ThrottleMillis)
}

// A request over the mutation quota is rejected if its version supports that, and throttled
// otherwise.
func TestMutationQuota(t *testing.T) {
	c := newThrottled(t, "controller_mutation_rate", 1)
	create := func(version int16, name string, partitions int32) *kmsg.CreateTopicsResponse {
		req := kmsg.NewPtrCreateTopicsRequest()
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, partitions, -1
		req.Version, req.Topics = version, append(req.Topics, topic)
		return c.RoundTrip(req).(*kmsg.CreateTopicsResponse)
	}
	created := create(6, "a", 15) // the bucket holds 11 tokens and can be overdrawn once
	require.Zero(t, created.Topics[0].ErrorCode)
	require.Zero(t, created.ThrottleMillis)
	rejected := create(6, "b", 1)
	require.Equal(t, kerr.ThrottlingQuotaExceeded.Code, rejected.Topics[0].ErrorCode)
	require.EqualValues(t, 4_000, rejected.ThrottleMillis)
	c.wait(rejected.ThrottleMillis)
	require.Zero(t, create(6, "b", 1).Topics[0].ErrorCode)
	old := create(5, "c", 2)
	require.Zero(t, old.Topics[0].ErrorCode)
	require.EqualValues(t, 3_000, old.ThrottleMillis)
	c.wait(old.ThrottleMillis)

	more := kmsg.NewPtrCreatePartitionsRequest()
	topic := kmsg.NewCreatePartitionsRequestTopic()
	topic.Topic, topic.Count = "a", 20
	more.Version, more.Topics = 3, append(more.Topics, topic)
	require.Zero(t, c.RoundTrip(more).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode)
	remove := kmsg.NewPtrDeleteTopicsRequest()
	remove.Version, remove.TopicNames = 5, []string{"a"}
	resp := c.RoundTrip(remove).(*kmsg.DeleteTopicsResponse)
	require.Equal(t, kerr.ThrottlingQuotaExceeded.Code, resp.Topics[0].ErrorCode)
	require.EqualValues(t, 5_000, resp.ThrottleMillis)
	found, err := c.log.Topic(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, 20, found.NumPartitions())
}

// Connections from an address over its connection rate quota are closed until the rate recovers.
func TestConnectionQuota(t *testing.T) {
	clock := leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	addr := leattest.ServeKafka(t, leattest.New(t, leattest.WithClock(clock)))
	adm := kadm.NewClient(kafkatest.Client(t, addr))
	require.NoError(t, setQuota(t, adm, quotaEntity("ip", "*"), "connection_creation_rate", 1))
	for range 11 { // the last connection exceeds ten seconds of quota
		kafkatest.Dial(t, addr).RoundTrip(kmsg.NewPtrApiVersionsRequest())
	}
	kafkatest.Dial(t, addr).AwaitClosed()
	clock.Advance(11 * time.Second)
	kafkatest.Dial(t, addr).RoundTrip(kmsg.NewPtrApiVersionsRequest())
}

// A client that disconnects while throttled leaks no connection, and a client that stays is served
// again. Both also hold with TLS.
func TestThrottledConnectionEnds(t *testing.T) {
	authority := certtest.New(t)
	cert, _, _ := authority.Sign(t)
	for name, opts := range map[string][]leat.KafkaOption{"plain": nil, "TLS": {leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}})}} {
		t.Run(name, func(t *testing.T) {
			c := newThrottled(t, "producer_byte_rate", 1, opts...)
			if opts != nil {
				conn, err := tls.Dial("tcp", c.addr, &tls.Config{RootCAs: authority.Pool})
				require.NoError(t, err)
				c.Conn = kafkatest.Wrap(t, conn)
			}
			c.wait(c.produce(100).ThrottleMillis)
			require.Positive(t, c.produce(100).ThrottleMillis)
			require.NoError(t, c.clock.BlockUntil(t.Context(), 1))
			before := c.log.Metrics().Kafka.Connections
			require.NoError(t, c.Close())
			require.Eventually(t, func() bool { return c.log.Metrics().Kafka.Connections == before-1 }, 10*time.Second, time.Millisecond)
		})
	}
}

// Closing a listener does not wait for throttled clients; leattest would fail if it did.
func TestThrottledAtClose(t *testing.T) {
	c := newThrottled(t, "producer_byte_rate", 1)
	require.Positive(t, c.produce(1000).ThrottleMillis)
	require.NoError(t, c.clock.BlockUntil(t.Context(), 1))
	c.Send(kmsg.NewPtrApiVersionsRequest())
	require.NoError(t, c.log.Close())
}

// throttleHook records a client's longest throttle time.
type throttleHook struct{ longest atomic.Int64 }

func (h *throttleHook) OnBrokerThrottle(_ kgo.BrokerMetadata, wait time.Duration, afterResponse bool) {
	if afterResponse {
		h.longest.Store(max(h.longest.Load(), int64(wait)))
	}
}

// A Kafka client library recognizes the throttle time.
func TestClientIsThrottled(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.ProducerBatchCompression(kgo.NoCompression()))
	require.NoError(t, setQuota(t, kadm.NewClient(p), quotaEntity("client-id", "app"), "consumer_byte_rate", 100_000))
	ctx := kafkatest.Context(t)
	for range 3 {
		require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: make([]byte, 400_000)}).FirstErr())
	}
	var hook throttleHook
	c := kafkatest.Client(t, addr, kgo.ClientID("app"), kgo.WithHooks(&hook), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	require.Len(t, kafkatest.Consume(ctx, t, c, 3), 3)
	require.Positive(t, hook.longest.Load())
}
