package kafka

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/leattest"
)

const node base.NodeID = 1

// newPool returns a Pool with one node. The Pool is closed when the test ends.
func newPool(t testing.TB, addr string, cfg peer.Config) *peer.Pool {
	t.Helper()
	p, err := peer.New(cfg)
	require.NoError(t, err)
	t.Cleanup(p.Close)
	if addr != "" {
		require.NoError(t, p.SetAddress(node, addr))
	}
	return p
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// sealedForPeer returns a batch of records with these values.
func sealedForPeer(t testing.TB, values ...string) []byte {
	t.Helper()
	return batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}, 1000, values...)
}

// topicNamed creates a topic and returns its partition 0, with both name and ID.
func topicNamed(t testing.TB, ctx context.Context, log *leat.Log, name string, partitions int) peer.PartitionRef {
	t.Helper()
	topic, err := log.CreateTopic(ctx, name, leat.TopicConfig{Partitions: partitions})
	require.NoError(t, err)
	return peer.PartitionRef{Topic: name, TopicID: topic.ID()}
}

func TestLeatProduceFetch(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{ClientID: "test"})
	both := topicNamed(t, ctx, log, "orders", 2)
	next := base.Offset(0)
	for name, tp := range map[string]peer.PartitionRef{"both": both, "name": {Topic: both.Topic}, "id": {TopicID: both.TopicID}} {
		got, err := p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: tp, Batch: sealedForPeer(t, name+"-a", name+"-b")})
		require.NoError(t, err, name)
		require.Equal(t, peer.Produced{BaseOffset: next, LogAppendTime: -1}, got)
		fetched, err := p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{
			{PartitionRef: tp, Offset: next, LeaderEpoch: -1},
			{PartitionRef: peer.PartitionRef{Topic: tp.Topic, TopicID: tp.TopicID, Partition: 1}, LeaderEpoch: 0},
		}})
		require.NoError(t, err, name)
		require.NoError(t, fetched[0].Err)
		require.Equal(t, []string{name + "-a", name + "-b"}, batchtest.Values(t, fetched[0].Batches, next))
		next += 2
		require.Equal(t, next, fetched[0].HighWatermark)
		require.NoError(t, fetched[1].Err)
		require.Empty(t, fetched[1].Batches)
	}
	// A blocked Fetch does not delay the Produce that it is waiting for.
	type result struct {
		fetched []peer.Fetched
		err     error
	}
	waiting := make(chan result, 1)
	go func() {
		f, err := p.Fetch(ctx, node, peer.FetchRequest{MaxWait: time.Minute, MinBytes: 1, Partitions: []peer.FetchPartition{{PartitionRef: both, Offset: next, LeaderEpoch: -1}}})
		waiting <- result{f, err}
	}()
	_, err := p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: both, Batch: sealedForPeer(t, "late")})
	require.NoError(t, err)
	r := <-waiting
	require.NoError(t, r.err)
	require.Equal(t, []string{"late"}, batchtest.Values(t, r.fetched[0].Batches, next))
}

// A rejection by the listener becomes an error that identifies the affected resource.
func TestLeatErrors(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{})
	tp := topicNamed(t, ctx, log, "orders", 1)

	_, err := p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: peer.PartitionRef{Topic: "nope"}, Batch: sealedForPeer(t, "v")})
	require.ErrorIs(t, err, kerr.UnknownTopicOrPartition)
	var e *peer.Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, "nope", e.Topic)
	require.Equal(t, kmsg.Produce, e.API)
	require.True(t, e.Retriable())
	require.False(t, peer.Sent(err))
	_, err = p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: peer.PartitionRef{TopicID: [16]byte{1, 2}}, Batch: sealedForPeer(t, "v")})
	require.ErrorIs(t, err, kerr.UnknownTopicID)
	require.ErrorContains(t, err, `"01020000000000000000000000000000" partition 0`)
	bad := sealedForPeer(t, "v")
	bad[len(bad)-1] ^= 1
	_, err = p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: tp, Batch: bad})
	require.ErrorIs(t, err, kerr.CorruptMessage)
	require.ErrorContains(t, err, "CRC")

	fetched, err := p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{{PartitionRef: tp, Offset: 7, LeaderEpoch: -1}}})
	require.NoError(t, err)
	require.ErrorIs(t, fetched[0].Err, kerr.OffsetOutOfRange)
	fetched, err = p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{{PartitionRef: tp, LeaderEpoch: 9}}})
	require.NoError(t, err)
	require.ErrorIs(t, fetched[0].Err, kerr.UnknownLeaderEpoch)

}

func TestLeatOffsets(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{})
	tp := topicNamed(t, ctx, log, "orders", 2)
	for range 3 {
		_, err := p.Produce(ctx, node, peer.ProduceRequest{PartitionRef: tp, Batch: sealedForPeer(t, "v")})
		require.NoError(t, err)
	}
	start, err := p.DeleteRecords(ctx, node, tp, 1)
	require.NoError(t, err)
	require.EqualValues(t, 1, start)
	_, err = p.DeleteRecords(ctx, node, tp, 9)
	require.ErrorIs(t, err, kerr.OffsetOutOfRange)
	second := peer.PartitionRef{Topic: tp.Topic, Partition: 1}
	got, err := p.ListOffsets(ctx, node, []peer.ListOffsetsPartition{
		{PartitionRef: second, Timestamp: peer.OffsetLatest, LeaderEpoch: -1},
		{PartitionRef: tp, Timestamp: peer.OffsetEarliest, LeaderEpoch: -1},
		{PartitionRef: peer.PartitionRef{Topic: "nope"}, Timestamp: peer.OffsetLatest, LeaderEpoch: -1},
	})
	require.NoError(t, err)
	require.EqualValues(t, 0, got[0].Offset)
	require.EqualValues(t, 1, got[1].Offset)
	require.ErrorIs(t, got[2].Err, kerr.UnknownTopicOrPartition)
}

// A node without groups reports an empty list of covered partitions. An older version reports no
// list.
func TestListGroupsOfNoPartitions(t *testing.T) {
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, leattest.New(t)), peer.Config{})
	_, of, err := p.ListGroups(ctx, node, nil, nil)
	require.NoError(t, err)
	require.Equal(t, []int32{}, of)
	p = newPool(t, newFake(t, nil).addr(), peer.Config{})
	_, of, err = p.ListGroups(ctx, node, nil, nil)
	require.NoError(t, err)
	require.Nil(t, of)
}

func TestLeatGroups(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{})
	tp := topicNamed(t, ctx, log, "orders", 2)

	hb := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	hb.Group, hb.MemberID, hb.RebalanceTimeoutMillis = "billing", "member-0000000000000001", 60_000
	hb.SubscribedTopicNames, hb.Topics = []string{"orders"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	joined, err := p.ConsumerGroupHeartbeat(ctx, node, hb)
	require.NoError(t, err)
	require.EqualValues(t, 1, joined.MemberEpoch)
	require.Len(t, joined.Assignment.Topics, 1)
	require.Equal(t, tp.TopicID, joined.Assignment.Topics[0].TopicID)

	committed, err := p.OffsetCommit(ctx, node, peer.CommitRequest{Group: "billing", Epoch: joined.MemberEpoch, MemberID: hb.MemberID,
		Offsets: []peer.CommitOffset{{PartitionRef: tp, Offset: 5, LeaderEpoch: -1, Metadata: "m"}}})
	require.NoError(t, err)
	require.Equal(t, []error{nil}, committed)
	committed, err = p.OffsetCommit(ctx, node, peer.CommitRequest{Group: "billing", Epoch: 7, MemberID: hb.MemberID,
		Offsets: []peer.CommitOffset{{PartitionRef: tp, Offset: 5, LeaderEpoch: -1}}})
	require.NoError(t, err)
	require.ErrorIs(t, committed[0], kerr.StaleMemberEpoch)

	second := peer.PartitionRef{TopicID: tp.TopicID, Partition: 1}
	offsets, err := p.OffsetFetch(ctx, node, peer.OffsetFetchRequest{Group: "billing", MemberID: hb.MemberID, Epoch: joined.MemberEpoch,
		Partitions: []peer.PartitionRef{second, {TopicID: tp.TopicID}}})
	require.NoError(t, err)
	require.EqualValues(t, -1, offsets[0].Offset)
	require.Equal(t, peer.FetchedOffset{PartitionRef: peer.PartitionRef{TopicID: tp.TopicID}, Offset: 5, LeaderEpoch: -1, Metadata: "m"}, offsets[1])
	offsets, err = p.OffsetFetch(ctx, node, peer.OffsetFetchRequest{Group: "billing", Epoch: -1})
	require.NoError(t, err)
	require.Len(t, offsets, 1)
	require.Equal(t, "orders", offsets[0].Topic)

	described, err := p.ConsumerGroupDescribe(ctx, node, "billing")
	require.NoError(t, err)
	require.Len(t, described.Members, 1)
	_, err = p.ConsumerGroupDescribe(ctx, node, "nope")
	require.ErrorIs(t, err, kerr.GroupIDNotFound)
	listed, of, err := p.ListGroups(ctx, node, nil, nil)
	require.NoError(t, err)
	require.Len(t, listed, 1)
	require.Equal(t, "billing", listed[0].Group)
	info, err := log.Topic(ctx, "__consumer_offsets")
	require.NoError(t, err)
	require.Len(t, of, info.NumPartitions())
	require.EqualValues(t, len(of)-1, of[len(of)-1])

	deleted, err := p.OffsetDelete(ctx, node, "billing", []base.TopicPartition{{Topic: "orders"}})
	require.NoError(t, err)
	require.ErrorIs(t, deleted[0], kerr.GroupSubscribedToTopic)
	require.ErrorIs(t, p.DeleteGroup(ctx, node, "billing"), kerr.NonEmptyGroup)
	require.ErrorIs(t, p.DeleteGroup(ctx, node, "nope"), kerr.GroupIDNotFound)
	hb.MemberEpoch, hb.Topics = -1, nil
	_, err = p.ConsumerGroupHeartbeat(ctx, node, hb)
	require.NoError(t, err)
	hb.MemberEpoch = 3
	_, err = p.ConsumerGroupHeartbeat(ctx, node, hb)
	require.ErrorIs(t, err, kerr.UnknownMemberID)
	require.ErrorContains(t, err, `group "billing"`)
}

// Produce requests for a partition are stored in the order in which they were started.
func TestLeatOrder(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{})
	tp := topicNamed(t, ctx, log, "orders", 4)
	var wg sync.WaitGroup
	for partition := range int32(4) {
		wg.Go(func() {
			tp := tp
			tp.Partition = partition
			var calls []*peer.ProduceCall
			for i := range 300 {
				c, err := p.StartProduce(ctx, node, peer.ProduceRequest{PartitionRef: tp, Batch: sealedForPeer(t, fmt.Sprint(i))})
				if err != nil {
					t.Error(err)
					return
				}
				calls = append(calls, c)
			}
			for i, c := range calls {
				got, err := c.Wait(ctx)
				if err != nil || got.BaseOffset != base.Offset(i) {
					t.Errorf("partition %d: the batch %d is at %d, %v", partition, i, got.BaseOffset, err)
				}
			}
		})
	}
	wg.Wait()
}
