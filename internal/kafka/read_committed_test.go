package kafka

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// append stores a batch on the leader, bypassing the listener.
func (fc *fakeCluster) append(t testing.TB, topic *fakeTopic, batch []byte) {
	t.Helper()
	h, err := recordbatch.ParseHeader(batch)
	require.NoError(t, err)
	p := topic.parts[0].replicas[1].Partition
	a := &storetype.Append{Partition: p, Batch: batch, Header: h}
	_, a.Ended = p.Transaction(h.ProducerID)
	require.NoError(t, fc.nodes[0].store.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
	require.NoError(t, a.Err)
}

func (fc *fakeCluster) transactional(t testing.TB, topic *fakeTopic, producer int64, seq int32, ms int64) {
	t.Helper()
	fc.append(t, topic, batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: producer, BaseSequence: seq, Transactional: true}, ms, "v"))
}

func (fc *fakeCluster) plain(t testing.TB, topic *fakeTopic, ms int64) {
	t.Helper()
	fc.append(t, topic, batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: -1}, ms, "v"))
}

func (fc *fakeCluster) marker(t testing.TB, topic *fakeTopic, producer int64, m recordbatch.Marker) {
	t.Helper()
	fc.append(t, topic, recordbatch.BuildMarker(m, producer, 0, 1))
}

// A read_committed Fetch returns records up to the last stable offset and lists the aborted
// transactions. It waits for the last stable offset to advance without polling.
func TestFetchCommitted(t *testing.T) {
	for _, version := range []int16{4, 11, 12, 17} {
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			fc := newFakeCluster(t, Limits{})
			topic := fc.addTopic(t, "t", 1, 1)
			replica := topic.parts[0].replicas[1]
			c := fc.nodes[0].dial(t)
			request := func(from int64, level int8) *kmsg.FetchRequest {
				req := fetchRequest(version, topic, 0)
				req.IsolationLevel = level
				req.SessionEpoch = -1
				req.Topics[0].Partitions[0].FetchOffset = from
				return req
			}
			fetch := func(from int64, level int8) kmsg.FetchResponseTopicPartition {
				return ask[*kmsg.FetchResponse](c, request(from, level)).Topics[0].Partitions[0]
			}
			fc.plain(t, topic, 1)
			fc.transactional(t, topic, 7, 0, 1)
			fc.transactional(t, topic, 8, 0, 1)
			whole := fetch(0, 0)
			require.EqualValues(t, 1, whole.LastStableOffset)
			require.EqualValues(t, 3, whole.HighWatermark)
			require.Empty(t, whole.AbortedTransactions)
			stable := fetch(0, 1)
			require.EqualValues(t, 1, stable.LastStableOffset)
			require.Len(t, whole.RecordBatches, 3*len(stable.RecordBatches))

			waits := request(1, 1)
			waits.MaxWaitMillis = 60_000
			c.Send(waits)
			awaitWatched(t, replica)
			const moves = 20
			before := replica.reads.Load()
			for range moves {
				fc.plain(t, topic, 1)
			}
			fc.marker(t, topic, 8, recordbatch.Marker{Commit: true})
			fc.marker(t, topic, 7, recordbatch.Marker{})
			got := c.Receive(waits).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			require.LessOrEqual(t, replica.reads.Load()-before, int32(moves+3), "reads only when the high watermark advances")
			// The transaction ends just before its marker becomes readable.
			require.Contains(t, []int64{4 + moves, 5 + moves}, got.LastStableOffset)
			require.Equal(t, got.HighWatermark, got.LastStableOffset)
			require.Equal(t, []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 7, FirstOffset: 1}}, got.AbortedTransactions)
			require.Empty(t, fetch(1, 0).AbortedTransactions, "read_uncommitted lists no aborted transactions")
		})
	}
}

func TestListOffsetsCommitted(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	c := fc.nodes[0].dial(t)
	fc.plain(t, topic, 1000)
	fc.transactional(t, topic, 7, 0, 2000)
	fc.plain(t, topic, 3000)
	list := func(timestamp int64, level int8) int64 {
		req := listRequest(8, timestamp, topic, 0)
		req.IsolationLevel = level
		p := ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
		require.Zero(t, p.ErrorCode)
		return p.Offset
	}
	for _, tt := range []struct{ timestamp, all, committed int64 }{
		{offsetLatest, 3, 1},
		{offsetEarliest, 0, 0},
		{offsetMaxTimestamp, 2, -1},
		{1000, 0, 0},
		{1500, 1, -1},
		{2500, 2, -1},
	} {
		require.Equal(t, tt.all, list(tt.timestamp, 0), "timestamp %d", tt.timestamp)
		require.Equal(t, tt.committed, list(tt.timestamp, 1), "timestamp %d", tt.timestamp)
	}
	fc.marker(t, topic, 7, recordbatch.Marker{Commit: true})
	require.EqualValues(t, 4, list(offsetLatest, 1))
	require.EqualValues(t, 1, list(1500, 1))
}

func TestDescribeTransactionalProducers(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	c := fc.nodes[0].dial(t)
	fc.transactional(t, topic, 7, 0, 1)
	fc.marker(t, topic, 7, recordbatch.Marker{CoordinatorEpoch: 5})
	fc.transactional(t, topic, 7, 1, 1)
	fc.transactional(t, topic, 8, 0, 1)
	req := kmsg.NewPtrDescribeProducersRequest()
	rt := kmsg.NewDescribeProducersRequestTopic()
	rt.Topic, rt.Partitions = "t", []int32{0}
	req.Topics = append(req.Topics, rt)
	got := ask[*kmsg.DescribeProducersResponse](c, req).Topics[0].Partitions[0].ActiveProducers
	require.Len(t, got, 2)
	require.Equal(t, [2]int64{5, 2}, [2]int64{int64(got[0].CoordinatorEpoch), got[0].CurrentTxnStartOffset})
	require.Equal(t, [2]int64{-1, 3}, [2]int64{int64(got[1].CoordinatorEpoch), got[1].CurrentTxnStartOffset})
}

// A producer with an open transaction gets an error for a non-transactional batch.
func TestProduceOutsideOpenTransaction(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	fc.transactional(t, topic, 7, 0, 1)
	batch := batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: 7, BaseSequence: 1}, 1, "v")
	resp := ask[*kmsg.ProduceResponse](fc.nodes[0].dial(t), produceRequest(12, topic, 0, batch))
	require.EqualValues(t, kafkatype.InvalidTxnState, resp.Topics[0].Partitions[0].ErrorCode)
}
