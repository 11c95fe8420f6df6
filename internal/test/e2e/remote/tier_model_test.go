package remote

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A local and a tiered topic get the same history, and must then answer each request that reads a partition in the same
// way. A restart empties the cache before each kind of request.
func TestTieredPartitionAnswersLikeLocal(t *testing.T) {
	testenv.Sequential(t)
	for name, open := range map[string]func(*testing.T, *leattest.Bucket) func() (*leat.Log, net.Conn){
		"standalone": restartableLog, "cluster": restartableNode,
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				w := newTwins(t, open(t, b))
				for range testenv.Size(2, 12) {
					w.write(50)
					w.awaitTiering()
					w.write(3)
					for _, check := range []func(){w.fetch, w.listOffsets, w.shareFetch, w.deleteRecords, w.fetch, w.listOffsets} {
						w.restart()
						check()
						w.describe()
					}
				}
				require.Positive(t, w.coldFetches)
			})
		})
	}
}

// restartableLog returns a function that starts or restarts a Log, and connects to it.
func restartableLog(t *testing.T, b *leattest.Bucket) func() (*leat.Log, net.Conn) {
	m := newMachine(t, b, "a")
	m.config.RetentionCheckInterval, m.config.Groups.OffsetsPartitions, m.config.MaxTransactionTimeout = retentionCheck, 1, fixture.Day
	return func() (*leat.Log, net.Conn) {
		if m.Log != nil {
			m.stop()
		}
		m.start().bucket.SetFault(slowly(100 * time.Millisecond))
		addr, dial := leattest.ServeKafkaInMemory(t, m.Log)
		conn, err := dial(t.Context(), "tcp", addr)
		require.NoError(t, err)
		return m.Log, conn
	}
}

// restartableNode is restartableLog for a cluster. Its topics share one shard, so that they have the same leader epochs.
func restartableNode(t *testing.T, b *leattest.Bucket) func() (*leat.Log, net.Conn) {
	b.SetFault(slowly(100 * time.Millisecond))
	c := replicationtest.NewCluster(t, 1, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
		cfg.Logger, cfg.Remote, cfg.Cluster = nil, &leat.RemoteConfig{Bucket: b}, &replication.Config{ShardsPerFactor: 1}
		cfg.RetentionCheckInterval, cfg.Groups.OffsetsPartitions, cfg.MaxTransactionTimeout = retentionCheck, 1, fixture.Day
		seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = 2<<10, 16
	}))
	return func() (*leat.Log, net.Conn) {
		c.Restart(1)
		time.Sleep(2 * time.Second) // for the election
		conn, err := c.Dial(t.Context(), "tcp", c.ClientAddrs()[0])
		require.NoError(t, err)
		return c.Node(1), conn
	}
}

const (
	localTwin, tieredTwin = "local", "tiered"
	// The special timestamps of ListOffsets.
	latest, earliest, maxTimestamp, earliestLocal, latestTiered = -1, -2, -3, -4, -5
	retentionCheck                                              = 5 * time.Second
)

// twins writes one history to the topics localTwin and tieredTwin, and compares their answers.
type twins struct {
	*testing.T
	rand    *rand.Rand
	connect func() (*leat.Log, net.Conn)
	log     *leat.Log
	conn    *kafkatest.Conn
	ids     map[string][16]byte

	producers   []*twinProducer // the first is only idempotent
	timestamps  []int64         // of all records
	start, end  int64
	groups      int
	coldFetches int // that had to wait for a download
}

type twinProducer struct {
	transactionalID *string
	id              int64
	epoch           int16
	sequence        int32
	open            bool // it has an open transaction
}

func newTwins(t *testing.T, connect func() (*leat.Log, net.Conn)) *twins {
	w := &twins{T: t, rand: rand.New(rand.NewPCG(testenv.Seed(), 0)), connect: connect, ids: make(map[string][16]byte)}
	w.restart()
	w.ids[localTwin] = fixture.CreateTopic(t, w.log, localTwin, leat.TopicConfig{Retention: leat.Forever}).ID()
	w.ids[tieredTwin] = fixture.CreateTopic(t, w.log, tieredTwin, leat.TopicConfig{Retention: leat.Forever, RemoteStorage: true, LocalRetentionBytes: 1}).ID()
	for _, id := range []*string{nil, new("a"), new("b")} {
		var resp *kmsg.InitProducerIDResponse
		w.retry(func() int16 {
			if id != nil {
				w.conn.RoundTrip(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: *id, CoordinatorType: 1})
			}
			resp = w.conn.RoundTrip(&kmsg.InitProducerIDRequest{Version: 5, TransactionalID: id, TransactionTimeoutMillis: int32(fixture.Day.Milliseconds()),
				ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse)
			return resp.ErrorCode
		})
		w.producers = append(w.producers, &twinProducer{transactionalID: id, id: resp.ProducerID, epoch: resp.ProducerEpoch})
	}
	return w
}

func (w *twins) restart() {
	log, conn := w.connect()
	w.log, w.conn = log, kafkatest.Wrap(w, conn)
	require.NoError(w, conn.SetDeadline(time.Now().Add(time.Hour)))
}

// retry repeats a request until it succeeds, for a coordinator that is loading or busy.
func (w *twins) retry(request func() (code int16)) {
	w.Helper()
	code := request()
	for attempt := 0; code != 0 && attempt < 50; attempt++ {
		time.Sleep(100 * time.Millisecond)
		code = request()
	}
	require.NoError(w, kerr.ErrorForCode(code))
}

func pick[T any](w *twins, from ...T) T { return from[w.rand.IntN(len(from))] }

// write takes some steps of the history: batches of all kinds, and the ends of transactions.
func (w *twins) write(steps int) {
	for range steps {
		p := pick(w, append(w.producers, &twinProducer{id: recordbatch.NoProducerID})...)
		if p.open && w.rand.IntN(3) == 0 {
			w.endTransaction(p)
		} else {
			w.produce(p)
		}
	}
}

func (w *twins) produce(p *twinProducer) {
	var b recordbatch.Builder
	records := 1 + w.rand.Int32N(4)
	for i := range records {
		value := bytes.Repeat(noise[w.rand.IntN(1<<20):][:pick(w, 10, 500, 3000)], 2)
		r := recordbatch.Record{Timestamp: time.Now().UnixMilli() - w.rand.Int64N(100_000), Value: value}
		require.NoError(w, b.AppendRecord(&r, i))
		w.timestamps = append(w.timestamps, r.Timestamp)
	}
	batch, err := b.Finish(recordbatch.FinishOptions{Codec: pick(w, recordbatch.None, recordbatch.None, recordbatch.Snappy, recordbatch.Gzip),
		ProducerID: p.id, ProducerEpoch: p.epoch, BaseSequence: p.sequence, Transactional: p.transactionalID != nil})
	require.NoError(w, err)
	for _, topic := range []string{localTwin, tieredTwin} {
		w.retry(func() int16 {
			got := w.conn.RoundTrip(&kmsg.ProduceRequest{Version: 12, TransactionID: p.transactionalID, Acks: -1, TimeoutMillis: 10_000,
				Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}},
			}).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			if got.ErrorCode == 0 {
				require.Equal(w, w.end, got.BaseOffset)
			}
			return got.ErrorCode
		})
	}
	p.sequence, p.open, w.end = p.sequence+records, p.transactionalID != nil, w.end+int64(records)
}

func (w *twins) endTransaction(p *twinProducer) {
	req := &kmsg.EndTxnRequest{Version: 5, TransactionalID: *p.transactionalID, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: pick(w, true, false)}
	w.retry(func() int16 {
		resp := w.conn.RoundTrip(req).(*kmsg.EndTxnResponse)
		p.id, p.epoch = resp.ProducerID, resp.ProducerEpoch
		return resp.ErrorCode
	})
	time.Sleep(100 * time.Millisecond) // a cluster writes the markers after the response
	p.sequence, p.open, w.end = 0, false, w.end+1
}

// awaitTiering waits until the first third of the log has left the disk. In a cluster, the Raft log must release it first.
func (w *twins) awaitTiering() {
	for began := time.Now(); w.listOffset(tieredTwin, earliestLocal, 0).Offset <= w.start+(w.end-w.start)/3+5; time.Sleep(retentionCheck) {
		require.Less(w, time.Since(began), 30*time.Minute)
	}
}

// offset returns an offset in the log or, less often, at or just outside one of its ends.
func (w *twins) offset() int64 {
	if w.rand.IntN(4) == 0 {
		return pick(w, w.start-1, w.start, w.end-1, w.end, w.end+1)
	}
	return w.start + w.rand.Int64N(w.end-w.start+1)
}

// same requires that both topics give the same answer, and returns it.
func same[T any](w *twins, request string, ask func(topic string) T) T {
	w.Helper()
	tiered := ask(tieredTwin)
	require.Equal(w, ask(localTwin), tiered, request)
	return tiered
}

func (w *twins) fetch() {
	for i := range 15 {
		p := kmsg.NewFetchRequestTopicPartition()
		p.FetchOffset, p.PartitionMaxBytes = w.offset(), pick[int32](w, 0, 1, 10_000, 50_000, math.MaxInt32)
		req := kmsg.NewPtrFetchRequest()
		req.Version, req.IsolationLevel = pick[int16](w, 4, 11, 12, 18), pick[int8](w, 0, 1)
		req.MaxWaitMillis, req.MinBytes = pick[int32](w, 0, 1, 500), pick[int32](w, 0, 1, 20_000, math.MaxInt32)
		req.MaxBytes = pick[int32](w, 0, 1, 20_000, math.MaxInt32, math.MaxInt32)
		if i == 0 { // it certainly misses the cache
			p.FetchOffset, req.MaxWaitMillis = w.start, 0
		}
		w.compareFetch(req, p)
	}
}

// compareFetch allows one difference: while a later segment is being downloaded, the response ends before that segment.
func (w *twins) compareFetch(req *kmsg.FetchRequest, p kmsg.FetchRequestTopicPartition) {
	request := fmt.Sprintf("Fetch %+v of %+v", *req, p)
	ask := func(topic string) (kmsg.FetchResponseTopicPartition, time.Duration) {
		req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: w.ids[topic], Partitions: []kmsg.FetchRequestTopicPartition{p}}}
		began := time.Now()
		got := w.conn.RoundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		return got, time.Since(began)
	}
	local, localWait := ask(localTwin)
	for {
		downloaded := w.log.Metrics().Remote.DownloadedBytes
		tiered, wait := ask(tieredTwin)
		time.Sleep(150 * time.Millisecond) // the downloads that it has started end
		if w.log.Metrics().Remote.DownloadedBytes == downloaded {
			require.Equal(w, local, tiered, request)
			require.Equal(w, localWait, wait, request)
			return
		}
		if wait > localWait {
			w.coldFetches++
		}
		require.Equal(w, len(local.RecordBatches) > 0, len(tiered.RecordBatches) > 0, "whether there are records for %s", request)
		require.Equal(w, w.prefix(local, len(tiered.RecordBatches)), w.prefix(tiered, len(tiered.RecordBatches)), request)
	}
}

// prefix returns the response with only its first batches, and the aborted transactions that start before their end.
func (w *twins) prefix(p kmsg.FetchResponseTopicPartition, size int) kmsg.FetchResponseTopicPartition {
	require.LessOrEqual(w, size, len(p.RecordBatches))
	p.RecordBatches = p.RecordBatches[:size]
	end := int64(0)
	for _, batch := range w.split(p.RecordBatches) {
		h, err := recordbatch.Verify(batch)
		require.NoError(w, err)
		end = int64(h.NextOffset())
	}
	var aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
	for _, a := range p.AbortedTransactions {
		if a.FirstOffset < end {
			aborted = append(aborted, a)
		}
	}
	p.AbortedTransactions = aborted
	return p
}

func (w *twins) split(data []byte) (batches [][]byte) {
	for len(data) > 0 {
		var b kmsg.RecordBatch
		require.NoError(w, b.ReadFrom(data))
		size := 12 + b.Length // the length excludes itself and the base offset
		batches, data = append(batches, data[:size]), data[size:]
	}
	return batches
}

func (w *twins) listOffset(topic string, timestamp int64, isolation int8) kmsg.ListOffsetsResponseTopicPartition {
	return w.conn.RoundTrip(&kmsg.ListOffsetsRequest{Version: 10, ReplicaID: -1, IsolationLevel: isolation, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timestamp}}},
	}}).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
}

func (w *twins) listOffsets() {
	timestamps := []int64{latest, earliest, maxTimestamp, 0, math.MaxInt64, slices.Max(w.timestamps)}
	for range 10 {
		timestamps = append(timestamps, pick(w, w.timestamps...)+pick[int64](w, -1, 0, 1))
	}
	w.rand.Shuffle(len(timestamps), func(i, j int) { timestamps[i], timestamps[j] = timestamps[j], timestamps[i] })
	for _, timestamp := range timestamps {
		for isolation := range int8(2) {
			got := same(w, fmt.Sprintf("ListOffsets %d, isolation level %d", timestamp, isolation), func(topic string) kmsg.ListOffsetsResponseTopicPartition {
				return w.listOffset(topic, timestamp, isolation)
			})
			require.Zero(w, got.ErrorCode)
		}
	}

	// Two timestamps ask where the tiers meet.
	require.Equal(w, w.start, w.listOffset(localTwin, earliestLocal, 0).Offset)
	require.EqualValues(w, -1, w.listOffset(localTwin, latestTiered, 0).Offset)
	boundary := w.listOffset(tieredTwin, earliestLocal, 0).Offset
	require.Greater(w, boundary, w.start, "some records must be tiered")
	require.LessOrEqual(w, boundary, w.end)
	require.Equal(w, boundary-1, w.listOffset(tieredTwin, latestTiered, 0).Offset)
}

// shareFetch reads both topics to their end in a new share group, with requests that do not wait.
func (w *twins) shareFetch() {
	for _, committed := range []bool{w.groups%4 == 0, w.groups%4 != 0} { // the first finds the cache empty
		w.groups++
		group, from, most := fmt.Sprint("g", w.groups), w.start+w.rand.Int64N(5), pick[int32](w, 7, 500)
		require.NoError(w, w.log.AlterQueue(w.Context(), group, func(c *leat.QueueConfig) { c.ReadCommitted = committed }))
		for _, topic := range []string{localTwin, tieredTwin} {
			w.retry(func() int16 {
				w.conn.RoundTrip(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group})
				resp := w.conn.RoundTrip(&kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
					{Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: from}}},
				}}).(*kmsg.AlterShareGroupOffsetsResponse)
				if resp.ErrorCode != 0 {
					return resp.ErrorCode
				}
				return resp.Topics[0].Partitions[0].ErrorCode
			})
		}
		same(w, "DescribeShareGroupOffsets", func(topic string) []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition {
			return w.conn.RoundTrip(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
				{GroupID: group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}},
			}}).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions
		})
		records := same(w, fmt.Sprintf("ShareFetch from %d, read_committed %t", from, committed), func(topic string) []string {
			return w.drain(group, topic, most)
		})
		require.True(w, committed || len(records) > 0)
	}
}

// drain acquires records until a response has none, and describes them.
func (w *twins) drain(group, topic string, most int32) (records []string) {
	for epoch := int32(0); ; epoch++ {
		resp := w.conn.RoundTrip(&kmsg.ShareFetchRequest{Version: 2, GroupID: &group, MemberID: &topic, ShareSessionEpoch: epoch, MaxRecords: most, MaxBytes: 1 << 20,
			Topics: []kmsg.ShareFetchRequestTopic{{TopicID: w.ids[topic], Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}},
		}).(*kmsg.ShareFetchResponse)
		require.Zero(w, resp.ErrorCode)
		p := resp.Topics[0].Partitions[0]
		require.Zero(w, p.ErrorCode)
		if len(p.Records) == 0 {
			return records
		}
		for _, batch := range w.split(p.Records) {
			var it recordbatch.Iterator
			require.NoError(w, it.Reset(batch, nil))
			for it.Next() {
				r := it.Record()
				records = append(records, fmt.Sprintf("offset %d, epoch %d, time %d, %d bytes, %x", r.Offset, it.Header().LeaderEpoch, r.Timestamp, len(r.Value), r.Value[:8]))
			}
			require.NoError(w, it.Err())
		}
	}
}

// deleteRecords moves the log start offset within the tiered records, often into a batch.
func (w *twins) deleteRecords() {
	to := w.start + 1 + w.rand.Int64N((w.end-w.start)/4)
	for _, offset := range []int64{w.end + 1, to, w.start} {
		same(w, fmt.Sprint("DeleteRecords ", offset), func(topic string) kmsg.DeleteRecordsResponseTopicPartition {
			return w.conn.RoundTrip(&kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: 10_000, Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}}},
			}}).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]
		})
	}
	w.start = to
}

// describe compares the answers that need no records.
func (w *twins) describe() {
	for epoch := range w.listOffset(localTwin, latest, 0).LeaderEpoch + 2 {
		same(w, fmt.Sprint("OffsetForLeaderEpoch ", epoch), func(topic string) kmsg.OffsetForLeaderEpochResponseTopicPartition {
			return w.conn.RoundTrip(&kmsg.OffsetForLeaderEpochRequest{Version: 4, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
				{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1, LeaderEpoch: epoch}}},
			}}).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]
		})
	}
	producers := same(w, "DescribeProducers", func(topic string) kmsg.DescribeProducersResponseTopicPartition {
		p := w.conn.RoundTrip(&kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}},
		}).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0]
		for i := range p.ActiveProducers { // after a restart, the time depends on when the partition was opened
			p.ActiveProducers[i].LastTimestamp = 0
		}
		return p
	})
	require.NotEmpty(w, producers.ActiveProducers)

	// As in Kafka, DescribeLogDirs counts only the bytes on disk. ApplyRetention updates the metric of the others.
	_, err := fixture.Topic(w, w.log, tieredTwin).ApplyRetention(w.Context())
	require.NoError(w, err)
	same(w, "DescribeLogDirs", func(topic string) kmsg.DescribeLogDirsResponseDirTopicPartition {
		p := w.conn.RoundTrip(&kmsg.DescribeLogDirsRequest{
			Version: 4, Topics: []kmsg.DescribeLogDirsRequestTopic{{Topic: topic, Partitions: []int32{0}}},
		}).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics[0].Partitions[0]
		if topic == tieredTwin {
			p.Size += w.log.Metrics().Remote.TieredBytes
		}
		return p
	})
}

// A Fetch waits for a download only briefly, and only while it has nothing else to return.
func TestFetchWaitsBrieflyForDownload(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 20, 5000)
		fill(t, m.Log, "local", 1, 100)
		m.bucket.SetFault(slowly(time.Minute))
		addr, dial := leattest.ServeKafkaInMemory(t, m.Log)
		raw, err := dial(t.Context(), "tcp", addr)
		require.NoError(t, err)
		conn := kafkatest.Wrap(t, raw)
		for _, tt := range []struct {
			topics        []string
			maxWait, want time.Duration
		}{
			{[]string{"s"}, 0, 2 * time.Second},
			{[]string{"s"}, 5 * time.Second, 5 * time.Second},
			{[]string{"s", "local"}, 5 * time.Second, 0},
		} {
			req := &kmsg.FetchRequest{Version: 4, ReplicaID: -1, MinBytes: 1, MaxBytes: 1 << 20, MaxWaitMillis: int32(tt.maxWait.Milliseconds())}
			for _, topic := range tt.topics {
				req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}})
			}
			began := time.Now()
			p := conn.RoundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			require.Equal(t, tt.want, time.Since(began), "%+v", tt)
			require.Zero(t, p.ErrorCode)
			require.Empty(t, p.RecordBatches)
		}
	})
}
