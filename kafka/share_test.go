package kafka_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/leattest"
)

// shareTest is a listener in a bubble, with the topic "t" and the share group "g".
type shareTest struct {
	*testing.T
	log   *leat.Log
	topic [16]byte
	addr  string
	dial  func(ctx context.Context, network, addr string) (net.Conn, error)
}

func inShareTest(t *testing.T, topic leat.TopicConfig, fn func(x *shareTest), opts ...leat.KafkaOption) {
	synctest.Test(t, func(t *testing.T) {
		x := &shareTest{T: t, log: leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))}
		x.addr, x.dial = leattest.ServeKafkaInMemory(t, x.log, opts...)
		x.createQueue(topic)
		fn(x)
	})
}

func (x *shareTest) createQueue(config leat.TopicConfig) {
	topic, err := x.log.CreateTopic(x.Context(), "t", config)
	require.NoError(x, err)
	x.topic = topic.ID()
	x.alter(func(c *leat.QueueConfig) { c.Backoff, c.MaxAttempts = 0, 5 })
	w, err := x.log.NewWorker(x.Context(), "g", []string{"t"})
	require.NoError(x, err)
	require.NoError(x, w.Close())
}

func (x *shareTest) alter(fn func(*leat.QueueConfig)) {
	require.NoError(x, x.log.AlterQueue(x.Context(), "g", fn))
}

func (x *shareTest) client(opts ...kgo.Opt) *kgo.Client {
	return kafkatest.Client(x, x.addr, append(opts, kgo.Dialer(x.dial), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

func (x *shareTest) produce(partition int32, values ...string) {
	x.Helper()
	c := x.client()
	defer c.Close()
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, &kgo.Record{Topic: "t", Partition: partition, Value: []byte(v)})
	}
	require.NoError(x, c.ProduceSync(x.Context(), records...).FirstErr())
}

func (x *shareTest) counts() leat.QueueCounts {
	x.Helper()
	synctest.Wait()
	info, err := x.log.DescribeQueue(x.Context(), "g")
	require.NoError(x, err)
	info.Oldest = time.Time{}
	return info.QueueCounts
}

// shareMember sends raw requests in a share session.
type shareMember struct {
	*kafkatest.Conn
	x     *shareTest
	id    string
	epoch int32
}

func (x *shareTest) member(id string) *shareMember {
	c, err := x.dial(x.Context(), "tcp", x.addr)
	require.NoError(x, err)
	m := &shareMember{Conn: kafkatest.Wrap(x, c), x: x, id: id}
	require.NoError(x, c.SetDeadline(time.Now().Add(time.Hour)))
	return m
}

// request returns the session's next request, which adds partitions and waits for a minute.
func (m *shareMember) request(records int32, partitions ...int32) *kmsg.ShareFetchRequest {
	req := &kmsg.ShareFetchRequest{Version: 2, GroupID: new("g"), MemberID: &m.id, ShareSessionEpoch: m.epoch, MaxRecords: records, MaxBytes: 50 << 20, MaxWaitMillis: 60_000}
	m.epoch++
	for _, p := range partitions {
		req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: m.x.topic, Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: p}}})
	}
	return req
}

// acknowledging returns a request that acknowledges offsets of partition 0.
func (m *shareMember) acknowledging(records int32, first, last int64, as kgo.AckStatus) *kmsg.ShareFetchRequest {
	req := m.request(records, 0)
	req.Topics[0].Partitions[0].AcknowledgementBatches = []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
		{FirstOffset: first, LastOffset: last, AcknowledgeTypes: []int8{int8(as)}}}
	return req
}

func (m *shareMember) fetch(req *kmsg.ShareFetchRequest) string {
	m.x.Helper()
	m.Send(req)
	return m.receive()
}

func (m *shareMember) receive() string {
	m.x.Helper()
	return summarize(m.x, m.Receive(&kmsg.ShareFetchRequest{Version: 2}).(*kmsg.ShareFetchResponse))
}

// summarize lists a response's errors, and its records as value#deliveries.
func summarize(t testing.TB, resp *kmsg.ShareFetchResponse) string {
	var got []string
	addCode := func(kind string, code int16) {
		if code != 0 {
			got = append(got, fmt.Sprint(kind, code))
		}
	}
	addCode("error ", resp.ErrorCode)
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			addCode("partition error ", p.ErrorCode)
			addCode("ack error ", p.AcknowledgeErrorCode)
			require.NotNil(t, p.Records)
			decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
			require.NoError(t, decoded.Err)
			records := decoded.Records
			for _, r := range p.AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					require.Equal(t, offset, records[0].Offset)
					got, records = append(got, fmt.Sprintf("%.8s#%d", records[0].Value, r.DeliveryCount)), records[1:]
				}
			}
			require.Empty(t, records)
		}
	}
	return strings.Join(got, " ")
}

// Share consumers and a worker divide the records of a queue. Each is accepted once, or dead.
func TestShareConsumersAndWorker(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 3}, func(x *shareTest) {
		const n = 300
		producer := x.client(kgo.ProducerBatchCompression(kgo.ZstdCompression()))
		var records []*kgo.Record
		for i := range n {
			text := []byte(strconv.Itoa(i))
			records = append(records, &kgo.Record{Topic: "t", Partition: int32(i % 3), Key: text, Timestamp: time.Now().Add(time.Duration(-i) * time.Second),
				Headers: []kgo.RecordHeader{{Key: "h", Value: text}}})
		}
		require.NoError(x, producer.ProduceSync(x.Context(), records...).FirstErr())
		w, err := x.log.NewWorker(x.Context(), "g", []string{"t"})
		require.NoError(x, err)
		jobs, err := w.Take(x.Context(), 1)
		require.NoError(x, err)
		require.NoError(x, w.Finish(x.Context(), nil, jobs...))
		require.NoError(x, w.Close())

		var mu sync.Mutex
		finished, want := map[string]int{string(jobs[0].Key): 1}, make(map[string]int)
		ctx, cancel := context.WithTimeout(x.Context(), 20*time.Second) // less than a lock
		defer cancel()
		var wg sync.WaitGroup
		for range 2 {
			c := x.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("g"), kgo.ShareMaxRecords(40))
			wg.Go(func() {
				defer c.Close()
				for ctx.Err() == nil {
					for r := range c.PollFetches(ctx).RecordsAll() {
						i, _ := strconv.Atoi(string(r.Key))
						if sent := records[i]; r.Value != nil || r.Offset != sent.Offset || !r.Timestamp.Equal(sent.Timestamp) || string(r.Headers[0].Value) != string(r.Key) {
							x.Errorf("got %+v, want %+v", r, sent)
						}
						if i%5 == 0 && r.DeliveryCount() == 1 {
							r.Ack(kgo.AckRelease)
							continue
						} else if i == n-1 {
							r.Ack(kgo.AckReject)
						}
						mu.Lock()
						finished[string(r.Key)]++
						mu.Unlock()
					}
				}
			})
		}
		wg.Wait()
		for _, r := range records {
			want[string(r.Key)] = 1
		}
		require.Equal(x, want, finished)
		require.Zero(x, x.counts())
		dead := kafkatest.Consume(x.Context(), x, x.client(kgo.ConsumeTopics("dlq.g")), 1)
		require.Equal(x, strconv.Itoa(n-1), string(dead[0].Key))
	})
}

func TestShareFetchWaits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 2}, func(x *shareTest) {
		m, start := x.member("m"), time.Now()
		require.Empty(x, m.fetch(m.request(10, 0, 1)))
		require.Equal(x, time.Minute, time.Since(start))

		m.Send(m.request(10))
		synctest.Wait()
		x.produce(0, "a")
		require.Equal(x, "a#1", m.receive())

		// The acknowledgement does not wait with the request, and another request ends the wait.
		m.Send(m.acknowledging(10, 0, 0, kgo.AckAccept))
		require.Zero(x, x.counts())
		m.Send(m.request(10))
		require.Empty(x, m.receive())
		other := x.member("m")
		other.epoch = m.epoch
		synctest.Wait()
		other.Send(other.request(10))
		require.Empty(x, m.receive())

		synctest.Wait()
		require.NoError(x, x.log.DeleteTopic(x.Context(), "t"))
		require.Contains(x, other.receive(), "partition error 3")
		require.Equal(x, "partition error 100 partition error 100", other.fetch(other.request(10)))
		require.Less(x, time.Since(start), 2*time.Minute)
		start = time.Now()
		require.Equal(x, "partition error 100 partition error 100", other.fetch(other.request(10)))
		require.Equal(x, time.Minute, time.Since(start), "a known error does not end the wait")
	})
}

func TestShareFetchLimits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 3}, func(x *shareTest) {
		big := strings.Repeat(" ", 1000)
		x.produce(0, "a", "b", "c", "d")
		x.produce(2, "w"+big, "x"+big, "y"+big, "z"+big)
		m := x.member("m")
		require.Equal(x, "a#1", m.fetch(m.request(1, 0, 1, 2)))
		req := m.request(10)
		req.MaxBytes, req.MaxWaitMillis = 2500, 0
		require.Equal(x, "w       #1 x       #1", m.fetch(req), "the partitions take turns, and an empty one is skipped")
		require.Equal(x, "b#1 y       #1 z       #1", m.fetch(m.request(3)))

		req = m.request(10)
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: x.topic, Partitions: []int32{0}}}
		req.MaxWaitMillis = 1000
		require.Empty(x, m.fetch(req))
		m.epoch = -1
		require.Empty(x, m.fetch(m.request(10)))
		require.Equal(x, leat.QueueCounts{Ready: 8}, x.counts(), "closing also releases the records of a forgotten partition")
	})
}

func TestShareFetchStaysWithinMaxBytes(t *testing.T) {
	const partitions, each, maxBytes = 4, 12, 1 << 20
	inShareTest(t, leat.TopicConfig{Partitions: partitions, MaxMessageBytes: 2 << 20}, func(x *shareTest) {
		for i := range partitions * each {
			size := []int{10, 600_000, 200_000, 100_000, maxBytes + 1}[i%5]
			fixture.Produce(x.T, x.log, "t", int32(i%partitions), strings.Repeat(" ", size))
		}
		for _, id := range []string{"unread", "released"} {
			m, records := x.member(id), int64(0)
			for records < partitions*each {
				req := m.request(500, 0, 1, 2, 3)
				req.MaxBytes = maxBytes
				bytes, before := 0, records
				for _, p := range m.RoundTrip(req).(*kmsg.ShareFetchResponse).Topics[0].Partitions {
					bytes += len(p.Records)
					for _, r := range p.AcquiredRecords {
						records += r.LastOffset - r.FirstOffset + 1
					}
				}
				require.Greater(x, records, before, id)
				require.True(x, bytes <= maxBytes || records == before+1, "%d %s records have %d bytes", records-before, id, bytes)
			}
			m.epoch = -1
			require.Empty(x, m.fetch(m.request(0)))
		}
	})
}

// librdkafka may disconnect if a whole response exceeds MaxBytes by more than 512 bytes.
func TestShareFetchOfManyPartitionsStaysWithinMaxBytes(t *testing.T) {
	const partitions, maxBytes = 60, 4096
	inShareTest(t, leat.TopicConfig{Partitions: partitions}, func(x *shareTest) {
		var all []int32
		for p := range int32(partitions) {
			all = append(all, p)
		}
		x.produce(0, slices.Repeat([]string{strings.Repeat("v", 4000)}, 3)...)
		m := x.member("m")
		fetch := func(named ...int32) (records string, bytes int) {
			req := m.request(500, named...)
			req.MaxBytes = maxBytes
			resp := m.RoundTrip(req).(*kmsg.ShareFetchResponse)
			return summarize(x, resp), len(resp.AppendTo(nil))
		}
		began := time.Now()
		first, firstBytes := fetch(all...)
		second, secondBytes := fetch()
		require.LessOrEqual(x, max(firstBytes, secondBytes), maxBytes+512)
		require.Equal(x, "vvvvvvvv#1", first+second)
		require.Less(x, time.Since(began), time.Second)

		first, _ = fetch(all...)
		second, _ = fetch(all...)
		require.Equal(x, "vvvvvvvv#1", first+second, "a client that always names its partitions")
		require.Equal(x, "vvvvvvvv#1", m.fetch(m.request(500, all...)), "a large MaxBytes")
	})
}

func TestSelectionAfterFullShareFetch(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 1}, func(x *shareTest) {
		x.produce(0, "a", "b", "c")
		m := x.member("m")
		req := m.request(10, 0)
		req.MaxBytes = 150
		require.Equal(x, "a#1", m.fetch(req))
		ctx, cancel := context.WithCancel(x.Context())
		defer cancel()
		totals, err := x.log.CancelJobs(ctx, "g", leat.JobSelection{All: true, Progress: func(t leat.JobTotals) {
			if t.Examined > 1000 { // it would never end
				cancel()
			}
		}})
		require.NoError(x, err, "%+v", totals)
		require.EqualValues(x, 3, totals.Changed)
	})
}

// Members that do not read their responses keep others from acquiring records that would not fit in memory.
func TestShareFetchMemory(t *testing.T) {
	for size, fit := range map[int]int64{800 << 10: 2, 1<<20 + 1000: 1} { // below and above the reservation
		inShareTest(t, leat.TopicConfig{MaxMessageBytes: 2 << 20}, func(x *shareTest) {
			var members []*shareMember
			for i := range 5 {
				require.NoError(x, x.log.Update(x.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t", Value: make([]byte, size)}) }))
				m := x.member(strconv.Itoa(i))
				m.Send(m.request(1, 0))
				synctest.Wait()
				members = append(members, m)
			}
			for i, m := range members {
				require.Equal(x, min(fit+int64(i), 5), x.counts().InFlight)
				require.Contains(x, m.receive(), "#1")
			}
		}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 10, FetchBytes: 1 << 20, MemoryBytes: 2<<20 - 1, MemoryBytesPerAddr: 2<<20 - 1}))
	}
}

func TestShareSessionEndsWithConnection(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 2}, func(x *shareTest) {
		x.produce(0, "a", "b")
		for _, want := range []string{"a#1 b#1", "a#2 b#2"} {
			m := x.member("m")
			require.Equal(x, want, m.fetch(m.request(10, 0)))
			m.Send(m.request(10))
			require.Equal(x, leat.QueueCounts{InFlight: 2}, x.counts())
			require.NoError(x, m.Close())
			require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		}
		m := x.member("m")
		m.epoch = 2
		require.Equal(x, "error 122", m.fetch(m.request(10)))

		// Both records were lost twice, so each now comes alone.
		x.produce(1, "c")
		m.epoch = 0
		require.Equal(x, "c#1", m.fetch(m.request(10, 0, 1)))
		require.Equal(x, "a#3", m.fetch(m.request(10)))
		require.Equal(x, "b#3", m.fetch(m.request(10)))

		// A session that was restarted on another connection outlives the first.
		next := x.member("m")
		require.Empty(x, next.fetch(next.request(0, 0)))
		require.NoError(x, m.Close())
		require.Equal(x, leat.QueueCounts{InFlight: 3}, x.counts())
		require.Empty(x, next.fetch(next.acknowledging(0, 0, 1, kgo.AckAccept)))
	})
}

func TestShareLockExpiresUnlessRenewed(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		x.produce(0, "a")
		m, other := x.member("m"), x.member("other")
		require.Equal(x, "a#1", m.fetch(m.request(10, 0)))
		start := time.Now()
		other.Send(other.request(10, 0))
		time.Sleep(20 * time.Second)
		renew := m.acknowledging(0, 0, 0, kgo.AckRenew)
		renew.IsRenewAck, renew.MaxBytes, renew.MaxWaitMillis = true, 0, 0
		require.Empty(x, m.fetch(renew))
		require.Equal(x, "a#2", other.receive())
		require.Equal(x, 50*time.Second, time.Since(start))
		require.Equal(x, "ack error 121", m.fetch(m.acknowledging(0, 0, 0, kgo.AckAccept)))
	})
}

func TestShareSessionLimits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		a := x.member("a")
		require.Equal(x, "partition error 3", a.fetch(a.request(0, 0, 1)))
		b := x.member("b")
		require.Equal(x, "error 133", b.fetch(b.request(0, 0, 1)), "too many partitions")
		b.epoch = 0
		require.Empty(x, b.fetch(b.request(0, 0)))
		c, start := x.member("c"), time.Now()
		require.Equal(x, "error 133", c.fetch(c.request(0)), "too many sessions")
		require.Equal(x, time.Minute, time.Since(start))
		require.NoError(x, a.Close())
		synctest.Wait()
		c.epoch = 0
		require.Equal(x, "partition error 3", c.fetch(c.request(0, 0, 1)))
	}, leat.WithKafkaLimits(leat.KafkaLimits{ShareSessions: 2, FetchSessionPartitions: 3}))
}

func TestShareSessionsOfOneConnection(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		m := x.member("")
		for i := range 8 {
			m.id, m.epoch = strconv.Itoa(i), 0
			require.Empty(x, m.fetch(m.request(0, 0)))
		}
		m.epoch = 0
		require.Empty(x, m.fetch(m.request(0, 0)), "a restart adds no session")
		m.id, m.epoch = "ninth", 0
		require.Equal(x, "error 133", m.fetch(m.request(0, 0)))

		// Unknown partitions take few of the 50 entries, and the member learns that some were not kept.
		m = x.member("ninth")
		var partitions []int32
		for p := range int32(101) {
			partitions = append(partitions, 100-p)
		}
		x.produce(0, "a")
		for _, want := range []string{"a#1", ""} {
			m.epoch = 0
			require.Equal(x, strings.TrimSpace(strings.Repeat("partition error 3 ", 100)+want), m.fetch(m.request(10, partitions...)))
			require.Equal(x, "error 123", m.fetch(m.request(10)))
		}
	}, leat.WithKafkaLimits(leat.KafkaLimits{FetchSessionPartitions: 50}))
}

// A permission that is revoked during a long poll withholds the records that arrive afterwards.
func TestShareFetchRechecksACLs(t *testing.T) {
	for kind, want := range map[kmsg.ACLResourceType]string{kmsg.ACLResourceTypeTopic: "partition error 29", kmsg.ACLResourceTypeGroup: ""} {
		inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
			m := x.member("m")
			m.Send(m.request(10, 0))
			synctest.Wait()
			denial := &kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{ResourceType: kind, ResourceName: "*", Principal: "User:*", Host: "*",
				ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral, Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeDeny}}}
			resp, err := denial.RequestWith(x.Context(), x.client())
			require.NoError(x, err)
			require.Zero(x, resp.Results[0].ErrorCode)
			require.NoError(x, x.log.Update(x.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t"}) }))
			require.Equal(x, want, m.receive())
			require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
		}, func(o *kafka.Options) { o.Access = &access.Policy{Anonymous: true, AllowWithoutRule: true} })
	}
}

// The permission to configure or join a group gives no power over topics.
func TestShareGroupACLsOnTopics(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		admin, m := kadm.NewClient(x.client()), x.member("m")
		deny := func(op kmsg.ACLOperation, topic string) {
			allow(x.T, admin, kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:*").Operations(kmsg.ACLOperationAll))
			allow(x.T, admin, kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Deny("User:*").Operations(op))
		}
		join := func(group string) int16 {
			return m.RoundTrip(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: group, MemberID: "m", SubscribedTopicNames: []string{"t"}}).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode
		}
		c := &configClient{x, x.client(), x.Context()}
		const topic = "errors.deadletterqueue.topic.name"
		deny(kmsg.ACLOperationWrite, "dlq.foreign")
		require.ErrorIs(x, c.alter(groupKind, "g", setConfig, topic, " dlq.foreign"), kerr.TopicAuthorizationFailed)
		require.NoError(x, c.alter(groupKind, "g", setConfig, topic, "dlq.own"))
		require.Zero(x, join("g"))

		deny(kmsg.ACLOperationRead, "t")
		require.EqualValues(x, kafka.TopicAuthorizationFailed, join("g"), "the group stops retention")
		require.Zero(x, join("plain"))
		for name, value := range map[string]string{topic: "dlq.own", "errors.deadletterqueue.copy.record.enable": "true", "leat.share.keep": "true"} {
			require.ErrorIs(x, c.alter(groupKind, "plain", setConfig, name, value), kerr.TopicAuthorizationFailed, name)
			require.NoError(x, c.alter(groupKind, "unused", setConfig, name, value), name)
		}
		require.NoError(x, c.alter(groupKind, "g", setConfig, "share.delivery.count.limit", "3"))
	}, func(o *kafka.Options) { o.Access = &access.Policy{Anonymous: true, AllowWithoutRule: true} })
}

// A client over its quota acquires nothing, but its acknowledgements are applied.
func TestShareFetchQuota(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		value := strings.Repeat("v", 4000)
		x.produce(0, value, value)
		require.NoError(x, setQuota(x, kadm.NewClient(x.client()), quotaEntity("client-id", "*"), "consumer_byte_rate", 100))
		m, other := x.member("m"), x.member("m")
		resp := m.RoundTrip(m.request(10, 0)).(*kmsg.ShareFetchResponse)
		require.Equal(x, "vvvvvvvv#1", summarize(x, resp))
		require.InDelta(x, 30_000, resp.ThrottleMillis, 1_000)
		other.epoch = m.epoch
		resp = other.RoundTrip(other.acknowledging(10, 0, 0, kgo.AckAccept)).(*kmsg.ShareFetchResponse)
		require.Empty(x, summarize(x, resp))
		require.Positive(x, resp.ThrottleMillis)
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}

// The records of a partition that was added while no worker ran are ready.
func TestShareGroupCountsNewPartitions(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		require.NoError(x, x.log.AddPartitions(x.Context(), "t", 3))
		x.produce(1, "a", "b")
		time.Sleep(time.Minute)
		require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		q := admin.DescribeQueues(x.Context(), x.client(), []string{"g"})[0]
		require.Equal(x, admin.QueueCounts{Depth: 2, Ready: 2, OldestSeconds: 60}, q.QueueCounts)
		resp := x.member("m").RoundTrip(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}})
		partitions := resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions
		require.Len(x, partitions, 3, "the queue has attached the new partitions")
		require.Equal(x, []int64{0, 2}, []int64{partitions[1].StartOffset, partitions[1].Lag})

		require.NoError(x, x.log.DeleteTopic(x.Context(), "t"))
		_, err := x.log.CreateTopic(x.Context(), "t", leat.TopicConfig{})
		require.NoError(x, err)
		x.produce(0, "a")
		time.Sleep(time.Second)
		require.EqualValues(x, 1, x.counts().Ready, "the queue has attached the recreated topic")
	})
}

// A group with Kafka's defaults attaches nothing without a member.
func TestSharePartitionWithoutStateHasDepth(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		m := x.member("m")
		m.RoundTrip(&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"}}})
		require.NoError(x, x.log.AddPartitions(x.Context(), "t", 3))
		x.produce(1, "a", "b")
		time.Sleep(time.Minute)
		require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		q := admin.DescribeQueues(x.Context(), x.client(), []string{"g"})[0]
		require.Equal(x, admin.QueueCounts{Depth: 2, Ready: 2, OldestSeconds: 60}, q.QueueCounts)
		resp := m.RoundTrip(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}})
		partitions := resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions
		require.Len(x, partitions, 2, "the third has neither state nor records")
		require.Equal(x, []int64{0, 2}, []int64{partitions[1].StartOffset, partitions[1].Lag})
	})
}

func TestShareLockOutlastsIdleTimeout(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		x.alter(func(c *leat.QueueConfig) { c.LockDuration = 10 * time.Minute })
		x.produce(0, "a", "b", "c")
		done, renews, hangs := x.member("done"), x.member("renews"), x.member("hangs")
		require.Equal(x, "a#1", done.fetch(done.request(1, 0)))
		require.Equal(x, "b#1", renews.fetch(renews.request(1, 0)))
		require.Equal(x, "c#1", hangs.fetch(hangs.request(1, 0)))
		require.Empty(x, done.fetch(done.acknowledging(0, 0, 0, kgo.AckAccept)))
		time.Sleep(9 * time.Minute)
		require.Equal(x, leat.QueueCounts{InFlight: 2}, x.counts())
		require.EqualValues(x, 2, x.log.Metrics().Kafka.Connections, "a member without locks is idle")

		req := renews.acknowledging(0, 1, 1, kgo.AckRenew)
		req.IsRenewAck, req.MaxBytes, req.MaxWaitMillis = true, 0, 0
		require.Empty(x, renews.fetch(req))
		time.Sleep(9 * time.Minute)
		require.Equal(x, leat.QueueCounts{InFlight: 1, Ready: 1}, x.counts())
		require.EqualValues(x, 1, x.log.Metrics().Kafka.Connections, "so is one whose locks have expired")
	}, leat.WithKafkaLimits(leat.KafkaLimits{IdleTimeout: time.Minute}))
}

// Committed records behind an open transaction wait, although no member can read them.
func TestShareLagIncludesRecordsBehindOpenTransaction(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		c := x.client(kgo.TransactionalID("open"))
		require.NoError(x, c.BeginTransaction())
		require.NoError(x, c.ProduceSync(x.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		require.Zero(x, x.counts())
		x.produce(0, "a", "b")
		require.Equal(x, leat.QueueCounts{Blocked: 2}, x.counts())
		resp := x.member("m").RoundTrip(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}})
		require.EqualValues(x, 2, resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions[0].Lag)
		require.NoError(x, c.EndTransaction(x.Context(), kgo.TryCommit))
		require.Equal(x, leat.QueueCounts{Ready: 3}, x.counts())
	})
}

func TestShareFetchLogAppendTime(t *testing.T) {
	inShareTest(t, leat.TopicConfig{TimestampType: leat.LogAppendTime}, func(x *shareTest) {
		start := time.Now()
		x.produce(0, "a")
		time.Sleep(time.Second)
		x.produce(0, "b")
		records := kafkatest.Consume(x.Context(), x, x.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("g")), 2)
		for i, r := range records {
			require.EqualValues(x, 1, r.Attrs.TimestampType())
			require.WithinDuration(x, start.Add(time.Duration(i)*time.Second), r.Timestamp, 400*time.Millisecond)
		}
	})
}

// A member is not to blame for a listener that closes. It may still be processing, though.
func TestShareSessionEndsWithListener(t *testing.T) {
	for ordered, want := range map[bool]string{false: "a#1 after 0s", true: "a#2 after 30s"} {
		inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
			x.alter(func(c *leat.QueueConfig) { c.OrderByKey = ordered })
			x.produce(0, "a")
			host, second := faultnet.New(1).Node("127.0.0.1"), *x
			ln, err := host.Listen(x.addr)
			require.NoError(x, err)
			second.dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
			ctx, cancel := context.WithCancel(x.Context())
			served := make(chan error)
			go func() { served <- x.log.ServeKafka(ctx, ln) }()
			m := second.member("m")
			require.Equal(x, "a#1", m.fetch(m.request(10, 0)))
			m.Send(m.request(10))
			synctest.Wait()
			cancel()
			require.NoError(x, <-served)

			m, start := x.member("m"), time.Now()
			got := m.fetch(m.request(10, 0))
			require.Equal(x, want, fmt.Sprint(got, " after ", time.Since(start)))
		})
	}
}

// Accepted records stay finished when their leader dies, and the others are delivered again.
func TestShareGroupInCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := leattest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))
		x := &shareTest{T: t, log: cluster.Node(1), dial: cluster.Dial}
		x.createQueue(leat.TopicConfig{})
		leader := cluster.Leader("t", 0)
		follower := leader%3 + 1
		x.log, x.addr = cluster.Node(follower), cluster.ClientAddrs()[leader-1]
		x.produce(0, "a", "b", "c")
		m := x.member("m")
		require.Equal(x, "a#1 b#1 c#1", m.fetch(m.request(10, 0)))
		require.Empty(x, m.fetch(m.acknowledging(0, 1, 1, kgo.AckAccept)))

		// The records are not available at a follower, or at a leader that has lost its quorum.
		x.addr = cluster.ClientAddrs()[follower-1]
		stray := x.member("stray")
		resp := stray.RoundTrip(stray.request(10, 0)).(*kmsg.ShareFetchResponse)
		require.Equal(x, "partition error 6", summarize(x, resp))
		require.EqualValues(x, leader, resp.Topics[0].Partitions[0].CurrentLeader.LeaderID)
		require.Equal(x, cluster.ClientAddrs()[leader-1], fmt.Sprint(resp.NodeEndpoints[0].Host, ":", resp.NodeEndpoints[0].Port))
		cluster.CutOneWay(leader, follower)
		cluster.CutOneWay(leader, follower%3+1)
		require.Equal(x, "partition error 6 ack error 6", m.fetch(m.acknowledging(10, 0, 0, kgo.AckAccept)))
		cluster.Kill(leader)

		c := x.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("g"))
		var got []string
		for len(got) < 2 {
			fetches := c.PollFetches(kafkatest.Context(t))
			require.NotErrorIs(x, fetches.Err0(), context.DeadlineExceeded)
			for r := range fetches.RecordsAll() {
				got = append(got, fmt.Sprintf("%s#%d", r.Value, r.DeliveryCount()))
				r.Ack(kgo.AckAccept)
			}
		}
		require.Equal(x, []string{"a#1", "c#1"}, got)
		require.NoError(x, c.FlushAcks(x.Context()))
		c.Close()
		require.Zero(x, x.counts())
	})
}

// A client repeats a failed request at once, so one that cannot be sent to another leader waits.
func TestShareFetchWithoutQuorumWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := leattest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))
		x := &shareTest{T: t, log: cluster.Node(1), dial: cluster.Dial}
		x.createQueue(leat.TopicConfig{})
		leader := cluster.Leader("t", 0)
		x.addr = cluster.ClientAddrs()[leader-1]
		m := x.member("m")
		m.Send(m.request(10, 0))
		synctest.Wait()
		cluster.Kill(leader%3 + 1)
		cluster.Kill((leader+1)%3 + 1)
		began := time.Now()
		require.Equal(x, "partition error 6", m.receive())
		require.Less(x, time.Since(began), 30*time.Second, "a long poll ends early")
		for _, m := range []*shareMember{m, m, x.member("new")} {
			began := time.Now()
			require.Equal(x, "partition error 6", m.fetch(m.request(10, 0)))
			require.InDelta(x, 0.5, time.Since(began).Seconds(), 0.1)
		}
	})
}
