package kafka

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
)

// poolFor returns a Pool whose node responds to every request with a successful response, as
// modified by change.
func poolFor(t testing.TB, change func(req kmsg.Request, resp kmsg.Response)) *peer.Pool {
	t.Helper()
	f := newFake(t, func(c *fakeConn) {
		for {
			r, ok := c.next()
			if !ok {
				return
			}
			resp := c.response(r)
			if r.Key() != int16(kmsg.ApiVersions) {
				change(r.Request, resp)
			}
			if !c.send(frameOf(r, resp)) {
				return
			}
		}
	})
	return newPool(t, f.addr(), peer.Config{})
}

// A non-leader reports the current leader (KIP-951).
func TestLeaderHint(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	var hasHint atomic.Bool
	hasHint.Store(true)
	p := poolFor(t, func(_ kmsg.Request, resp kmsg.Response) {
		switch resp := resp.(type) {
		case *kmsg.ProduceResponse:
			o := &resp.Topics[0].Partitions[0]
			o.ErrorCode = kerr.NotLeaderForPartition.Code
			if hasHint.Load() {
				o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch = 3, 7
			}
		case *kmsg.FetchResponse:
			o := &resp.Topics[0].Partitions[0]
			o.ErrorCode = kerr.FencedLeaderEpoch.Code
			o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch = 2, 8
		}
	})
	var e *peer.Error
	err := produce(t, ctx, p)
	require.ErrorIs(t, err, kerr.NotLeaderForPartition)
	require.ErrorAs(t, err, &e)
	require.Equal(t, base.NodeID(3), e.Leader)
	require.Equal(t, base.LeaderEpoch(7), e.LeaderEpoch)
	require.True(t, e.Retriable())
	require.ErrorContains(t, err, "the leader is node 3 in epoch 7")
	fetched, err := p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{{PartitionRef: orders}}})
	require.NoError(t, err)
	require.ErrorAs(t, fetched[0].Err, &e)
	require.Equal(t, base.NodeID(2), e.Leader)
	hasHint.Store(false)
	err = produce(t, ctx, p)
	require.ErrorAs(t, err, &e)
	require.Zero(t, e.Leader)
	require.Equal(t, base.LeaderEpoch(-1), e.LeaderEpoch)
}

// A truncated last batch is dropped. A malformed batch yields an error along with the preceding
// batches.
func TestFetchedBatches(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	one, two := sealedForPeer(t, "a"), sealedForPeer(t, "b", "c")
	var records atomic.Pointer[[]byte]
	p := poolFor(t, func(_ kmsg.Request, resp kmsg.Response) {
		resp.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches = *records.Load()
	})
	fetch := func(b ...[]byte) peer.Fetched {
		all := bytes.Join(b, nil)
		records.Store(&all)
		out, err := p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{{PartitionRef: orders}}})
		require.NoError(t, err)
		return out[0]
	}
	f := fetch(one, two)
	require.NoError(t, f.Err)
	require.Equal(t, [][]byte{one, two}, f.Batches)
	for cut := range two {
		f = fetch(one, two[:cut])
		require.NoError(t, f.Err)
		require.Equal(t, [][]byte{one}, f.Batches)
	}
	bad := append([]byte(nil), two...)
	bad[16] = 9 // magic
	f = fetch(one, bad)
	require.ErrorContains(t, f.Err, "9")
	require.Equal(t, [][]byte{one}, f.Batches)
	negative := append([]byte(nil), two...)
	negative[8] = 0xff // length
	f = fetch(one, negative)
	require.Error(t, f.Err)
	require.Equal(t, [][]byte{one}, f.Batches)
}

// A response that omits a requested item, or includes an unrequested one, is malformed.
func TestMismatchedResponses(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	// The peer responds with nothing, a different item, or the same item twice.
	var now atomic.Value
	p := poolFor(t, func(req kmsg.Request, resp kmsg.Response) {
		how := now.Load().(string)
		n := map[string]int{"nothing": 0, "something else": 1, "twice": 2}[how]
		partition, name := int32(0), "orders"
		if how == "something else" {
			partition, name = 9, "other"
		}
		for range n {
			switch resp := resp.(type) {
			case *kmsg.ProduceResponse:
				resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, resp.Topics[0].Partitions[0])
				resp.Topics[0].Partitions[0].Partition = partition
			case *kmsg.FetchResponse:
				o := kmsg.NewFetchResponseTopicPartition()
				o.Partition = partition
				resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, o)
			case *kmsg.ListOffsetsResponse:
				resp.Topics = append(resp.Topics, kmsg.ListOffsetsResponseTopic{Topic: name, Partitions: []kmsg.ListOffsetsResponseTopicPartition{{}}})
			case *kmsg.DeleteRecordsResponse:
				resp.Topics = append(resp.Topics, kmsg.DeleteRecordsResponseTopic{Topic: name, Partitions: []kmsg.DeleteRecordsResponseTopicPartition{{Partition: partition}}})
			case *kmsg.OffsetCommitResponse:
				resp.Topics = append(resp.Topics, kmsg.OffsetCommitResponseTopic{TopicID: orders.TopicID, Partitions: []kmsg.OffsetCommitResponseTopicPartition{{Partition: partition}}})
			case *kmsg.OffsetFetchResponse:
				resp.Groups = append(resp.Groups, kmsg.OffsetFetchResponseGroup{Group: name})
			case *kmsg.OffsetDeleteResponse:
				resp.Topics = append(resp.Topics, kmsg.OffsetDeleteResponseTopic{Topic: name, Partitions: []kmsg.OffsetDeleteResponseTopicPartition{{}}})
			case *kmsg.ConsumerGroupDescribeResponse:
				resp.Groups = append(resp.Groups, kmsg.ConsumerGroupDescribeResponseGroup{Group: name})
			case *kmsg.DescribeGroupsResponse:
				resp.Groups = append(resp.Groups, kmsg.DescribeGroupsResponseGroup{Group: name})
			case *kmsg.DeleteGroupsResponse:
				resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name})
			}
		}
		if how == "nothing" {
			switch resp := resp.(type) {
			case *kmsg.ProduceResponse:
				resp.Topics = nil
			case *kmsg.FetchResponse:
				resp.Topics = nil
			}
		}
	})
	for name, call := range map[string]func(ctx context.Context) error{
		"Produce": func(ctx context.Context) error { return produce(t, ctx, p) },
		"Fetch": func(ctx context.Context) error {
			_, err := p.Fetch(ctx, node, peer.FetchRequest{Partitions: []peer.FetchPartition{{PartitionRef: orders}}})
			return err
		},
		"ListOffsets": func(ctx context.Context) error {
			_, err := p.ListOffsets(ctx, node, []peer.ListOffsetsPartition{{PartitionRef: orders}})
			return err
		},
		"DeleteRecords": func(ctx context.Context) error {
			_, err := p.DeleteRecords(ctx, node, orders, 1)
			return err
		},
		"OffsetCommit": func(ctx context.Context) error {
			_, err := p.OffsetCommit(ctx, node, peer.CommitRequest{Group: "g", Offsets: []peer.CommitOffset{{PartitionRef: orders}}})
			return err
		},
		"OffsetFetch": func(ctx context.Context) error {
			_, err := p.OffsetFetch(ctx, node, peer.OffsetFetchRequest{Group: "orders", Epoch: -1})
			return err
		},
		"OffsetDelete": func(ctx context.Context) error {
			_, err := p.OffsetDelete(ctx, node, "g", []base.TopicPartition{{Topic: "orders"}})
			return err
		},
		"ConsumerGroupDescribe": func(ctx context.Context) error {
			_, err := p.ConsumerGroupDescribe(ctx, node, "orders")
			return err
		},
		"DescribeGroups": func(ctx context.Context) error {
			_, err := p.DescribeGroup(ctx, node, "orders")
			return err
		},
		"DeleteGroups": func(ctx context.Context) error {
			return p.DeleteGroup(ctx, node, "orders")
		},
	} {
		for _, how := range []string{"nothing", "something else", "twice"} {
			now.Store(how)
			err := call(ctx)
			require.ErrorIs(t, err, peer.ErrMalformed, "%s: %s", name, how)
			require.ErrorContains(t, err, "node 1", "%s: %s", name, how)
		}
	}
}
