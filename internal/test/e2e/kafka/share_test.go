package kafka

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/test/kafkatest"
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

// A queue has the same defaults whoever creates it, and keeps what was set before.
func TestShareGroupOfKafkaClientHasQueueDefaults(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		x.produce(0, "a")
		m, configs := x.member("m"), &configClient{x, x.client(), x.Context()}
		join := func(group string) {
			resp := m.RoundTrip(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: group, MemberID: "m", SubscribedTopicNames: []string{"t"}})
			require.Zero(x, resp.(*kmsg.ShareGroupHeartbeatResponse).ErrorCode)
		}
		describe := func(group string) leat.QueueInfo {
			info, err := x.log.DescribeQueue(x.Context(), group)
			require.NoError(x, err)
			return info
		}
		require.NoError(x, x.log.AlterQueue(x.Context(), "go", func(*leat.QueueConfig) {}))
		want := describe("go").Config

		join("joined")
		m.RoundTrip(&kmsg.AlterShareGroupOffsetsRequest{GroupID: "reset", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}}}})
		for _, group := range []string{"joined", "reset"} {
			want.DeadLetterTopic = "dlq." + group
			require.Equal(x, want, describe(group).Config)
			require.EqualValues(x, 1, describe(group).Ready)
		}

		require.NoError(x, configs.alter(groupKind, "chosen", setConfig, "share.auto.offset.reset", "latest"))
		join("chosen")
		require.Zero(x, describe("chosen").Ready)

		// A queue that a Kafka client created in an earlier release has no configs.
		m.RoundTrip(&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "joined"}}})
		join("joined")
		require.Equal(x, 5, describe("joined").Config.MaxAttempts)
	})
}

// The records of a partition that was added while no worker ran are ready.
func TestShareGroupCountsNewPartitions(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		require.NoError(x, x.log.AddPartitions(x.Context(), "t", 3))
		x.produce(1, "a", "b")
		time.Sleep(time.Minute)
		require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		q := adminclient.DescribeQueues(x.Context(), x.client(), []string{"g"})[0]
		require.Equal(x, adminclient.QueueCounts{Depth: 2, Ready: 2, OldestSeconds: 60}, q.QueueCounts)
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
		q := adminclient.DescribeQueues(x.Context(), x.client(), []string{"g"})[0]
		require.Equal(x, adminclient.QueueCounts{Depth: 2, Ready: 2, OldestSeconds: 60}, q.QueueCounts)
		resp := m.RoundTrip(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}})
		partitions := resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions
		require.Len(x, partitions, 2, "the third has neither state nor records")
		require.Equal(x, []int64{0, 2}, []int64{partitions[1].StartOffset, partitions[1].Lag})
	})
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
