package kafka

import (
	"context"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

// emptyShares gives a node share groups that have no records.
type emptyShares struct{}

func (emptyShares) ShareConfig(string) (sharetype.Config, bool, error) {
	return sharetype.Config{}, true, nil
}

func (emptyShares) ShareTopics(context.Context, string) ([]string, error) { return nil, nil }

func (emptyShares) ExchangeShare(context.Context, Topic, int32, string, sharetype.Request) (sharetype.Result, error) {
	return sharetype.Result{}, nil
}

func (n *guardedNode) ExchangeShare(_ context.Context, _ Topic, _ int32, _ string, r sharetype.Request) (sharetype.Result, error) {
	if r.Leave == 0 {
		n.do("acknowledge or acquire")
	}
	return sharetype.Result{}, nil
}

func shareFetchRequest(n *guardedNode) kmsg.Request {
	return &kmsg.ShareFetchRequest{Version: 2, GroupID: new("g"), MemberID: new("m"), MaxRecords: 1, BatchSize: 1, MaxBytes: 1000,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: n.topic.id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}}
}

func shareAcknowledgeRequest(n *guardedNode) kmsg.Request {
	return &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: new("g"), MemberID: new("m"), ShareSessionEpoch: 1,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: n.topic.id, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
			AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{AcknowledgeTypes: []int8{1}}}}}}}}
}

func TestShareAcknowledgeNeedsReadOnTopic(t *testing.T) {
	n := newGuarded(t, &access.Policy{})
	c := n.dial(t)
	for permission, want := range map[string]kafkatype.Code{"read on topic:t": kafkatype.None, "describe on topic:t": kafkatype.TopicAuthorizationFailed} {
		n.storeRules(t, []access.Rule{parsePermission(t, "read on group:g"), parsePermission(t, permission)})
		c.RoundTrip(shareFetchRequest(n))
		n.did()
		require.EqualValues(t, want, ask[*kmsg.ShareAcknowledgeResponse](c, shareAcknowledgeRequest(n)).Topics[0].Partitions[0].ErrorCode)
		require.Equal(t, want == kafkatype.None, len(n.did()) > 0)
	}
}

// A node that no longer leads a partition names its leader, and leaves the partition alone.
func TestShareRequestsNameTheLeader(t *testing.T) {
	n := newGuarded(t, &access.Policy{AllowWithoutRule: true})
	n.topic = n.cluster.addTopic(t, "replicated", 1, 3)
	n.cluster.lead(n.topic, 0, 2)
	c := n.dial(t)
	fetched := ask[*kmsg.ShareFetchResponse](c, shareFetchRequest(n))
	p, epoch := fetched.Topics[0].Partitions[0], int32(n.topic.parts[0].Epoch)
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode)
	require.Equal(t, kmsg.ShareFetchResponseTopicPartitionCurrentLeader{LeaderID: 2, LeaderEpoch: epoch}, p.CurrentLeader)
	require.EqualValues(t, 2, fetched.NodeEndpoints[0].NodeID)

	acked := ask[*kmsg.ShareAcknowledgeResponse](c, shareAcknowledgeRequest(n))
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, acked.Topics[0].Partitions[0].ErrorCode)
	require.Equal(t, kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader{LeaderID: 2, LeaderEpoch: epoch}, acked.Topics[0].Partitions[0].CurrentLeader)
	require.Equal(t, fetched.NodeEndpoints[0].Port, acked.NodeEndpoints[0].Port)
	require.Empty(t, n.did())
}

// Batches end where the leader epoch changes or an offset delta would overflow.
func TestEncodeDeliveries(t *testing.T) {
	var deliveries []queue.Delivery
	for _, d := range [][3]int64{{7, 1, 2}, {5, 0, 1}, {4, 0, 1}, {6, 1, 1}, {9, 1, 2}, {10 + math.MaxInt32, 1, 1 << 20}} {
		one := queue.Delivery{Count: int(d[2])}
		one.Offset, one.Timestamp, one.LeaderEpoch = base.Offset(d[0]), d[0], base.LeaderEpoch(d[1])
		deliveries = append(deliveries, one)
	}
	batches, ranges, err := encodeDeliveries(deliveries, false, nil)
	require.NoError(t, err)
	var got [][3]int64
	for _, r := range ranges {
		got = append(got, [3]int64{r.FirstOffset, r.LastOffset, int64(r.DeliveryCount)})
	}
	require.Equal(t, [][3]int64{{4, 6, 1}, {7, 7, 2}, {9, 9, 2}, {10 + math.MaxInt32, 10 + math.MaxInt32, math.MaxInt16}}, got)
	decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: batches}, kgo.DefaultDecompressor(), nil)
	require.NoError(t, decoded.Err)
	require.Len(t, decoded.Records, len(deliveries))
	for i, r := range decoded.Records {
		d := deliveries[i]
		require.Equal(t, [3]int64{int64(d.Offset), d.Timestamp, int64(d.LeaderEpoch)}, [3]int64{r.Offset, r.Timestamp.UnixMilli(), int64(r.LeaderEpoch)})
	}
}

// Valid acknowledgements ascend, and give each offset its type.
func FuzzConvertAcks(f *testing.F) {
	f.Add(int64(0), int64(3), []byte{1, 1, 2, 0}, int64(4), int64(9), []byte{4})
	f.Add(int64(0), int64(math.MaxInt64), []byte{}, int64(math.MinInt64), int64(math.MaxInt64), []byte{1})
	f.Add(int64(0), int64(0), []byte{3}, int64(math.MaxInt64-1), int64(math.MaxInt64), []byte{1, 2})
	f.Fuzz(func(t *testing.T, first1, last1 int64, types1 []byte, first2, last2 int64, types2 []byte) {
		batches := []ackBatch{{FirstOffset: first1, LastOffset: last1}, {FirstOffset: first2, LastOffset: last2}}
		for i, types := range [][]byte{types1, types2} {
			for _, n := range types {
				batches[i].AcknowledgeTypes = append(batches[i].AcknowledgeTypes, int8(n))
			}
		}
		acks, err := convertAcks(batches, true, true)
		if err != nil {
			require.Nil(t, acks)
			return
		}
		left := uint64(last1-first1) + uint64(last2-first2) + 2
		for i, a := range acks {
			require.True(t, 0 <= a.First && a.First <= a.Last && (i == 0 || acks[i-1].Last < a.First), "%v", acks)
			b := batches[0]
			if int64(a.First) > last1 {
				b = batches[1]
			}
			want := queue.AckType(b.AcknowledgeTypes[min(int64(a.Last)-b.FirstOffset, int64(len(b.AcknowledgeTypes)-1))])
			require.True(t, a.Type == want || want == ackGap && a.Type == queue.Reject, "%v", acks)
			left -= uint64(a.Last-a.First) + 1
		}
		require.Zero(t, left)
	})
}
