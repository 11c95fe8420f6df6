package kafka

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// port returns the port that the node listens on.
func (n *fakeNode) port(t testing.TB) int32 {
	_, port, err := splitAddr(n.addr)
	require.NoError(t, err)
	return port
}

// Metadata and DescribeCluster list all nodes, including the node's own address, and each
// partition's replicas.
func TestClusterMetadata(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 3, 3)
	fc.lead(topic, 1, 2)
	fc.mu.Lock()
	topic.parts[1].InSync, topic.parts[1].Offline = []int32{1, 2}, []int32{3}
	topic.parts[2].Leader = kafkatype.NoNode
	fc.mu.Unlock()
	for _, n := range fc.nodes {
		c := n.dial(t)
		meta := kmsg.NewPtrMetadataRequest()
		meta.Version = 12
		resp := ask[*kmsg.MetadataResponse](c, meta)
		require.EqualValues(t, 3, resp.ControllerID)
		require.Equal(t, "fake", *resp.ClusterID)
		require.Len(t, resp.Brokers, 3)
		for i, b := range resp.Brokers {
			require.EqualValues(t, i+1, b.NodeID)
			require.Equal(t, "127.0.0.1", b.Host)
			require.Equal(t, fc.nodes[i].port(t), b.Port)
			require.Equal(t, fc.nodes[i].rack, *b.Rack)
		}
		parts := resp.Topics[0].Partitions
		require.EqualValues(t, 1, parts[0].Leader)
		require.Equal(t, []int32{1, 2, 3}, parts[0].ISR)
		require.EqualValues(t, 2, parts[1].Leader)
		require.EqualValues(t, 1, parts[1].LeaderEpoch)
		require.Equal(t, []int32{1, 2, 3}, parts[1].Replicas)
		require.Equal(t, []int32{1, 2}, parts[1].ISR)
		require.Equal(t, []int32{3}, parts[1].OfflineReplicas)
		require.EqualValues(t, kafkatype.LeaderNotAvailable, parts[2].ErrorCode)
		require.EqualValues(t, kafkatype.NoNode, parts[2].Leader)

		describe := kmsg.NewPtrDescribeClusterRequest()
		describe.Version = 1
		cluster := ask[*kmsg.DescribeClusterResponse](c, describe)
		require.EqualValues(t, 3, cluster.ControllerID)
		require.Len(t, cluster.Brokers, 3)
		require.Equal(t, fc.nodes[2].port(t), cluster.Brokers[2].Port)
		require.Equal(t, "c", *cluster.Brokers[2].Rack)
		for endpoint, want := range map[int8]kafkatype.Code{endpointControllers: kafkatype.MismatchedEndpointType, 3: kafkatype.UnsupportedEndpointType} {
			describe.EndpointType = endpoint
			require.EqualValues(t, want, ask[*kmsg.DescribeClusterResponse](c, describe).ErrorCode)
		}
	}
}

// A node that does not know the leader sends no leader hint, because clients would mistake an epoch
// without a leader for a hint.
func TestLeaderHintOmittedWithoutLeader(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 2, 3)
	fc.lead(topic, 0, kafkatype.NoNode)
	resp := ask[*kmsg.ProduceResponse](fc.nodes[0].dial(t), produceRequest(13, topic, 0, testBatch(t, 1, 1)))
	p := resp.Topics[0].Partitions[0]
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode)
	require.EqualValues(t, -1, p.CurrentLeader.LeaderID)
	require.EqualValues(t, -1, p.CurrentLeader.LeaderEpoch)
	require.Empty(t, resp.Brokers)

	for version := int16(12); version <= 18; version++ {
		fetch := fetchRequest(version, topic, 0)
		fetch.Topics[0].Partitions[0].CurrentLeaderEpoch = 0
		resp := ask[*kmsg.FetchResponse](fc.nodes[0].dial(t), fetch)
		p := resp.Topics[0].Partitions[0]
		require.EqualValues(t, kafkatype.FencedLeaderEpoch, p.ErrorCode)
		require.EqualValues(t, -1, p.CurrentLeader.LeaderID)
		require.EqualValues(t, -1, p.CurrentLeader.LeaderEpoch, "version %d", version)
		require.Empty(t, resp.Brokers)
	}
}

// A non-leader returns the current leader, in all versions of all leader-only APIs.
func TestNotLeader(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic, alone := fc.addTopic(t, "t", 2, 3), fc.addTopic(t, "alone", 1, 1)
	fc.nodes[0].dial(t).produce(topic, 0, 3)
	fc.lead(topic, 0, 2)
	c := fc.nodes[0].dial(t)
	for version := int16(3); version <= 13; version++ {
		resp := ask[*kmsg.ProduceResponse](c, produceRequest(version, topic, 0, testBatch(t, 1, 1)))
		p := resp.Topics[0].Partitions[0]
		require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode, "version %d", version)
		require.EqualValues(t, -1, p.BaseOffset)
		if version < 10 {
			continue
		}
		require.EqualValues(t, 2, p.CurrentLeader.LeaderID)
		require.EqualValues(t, 1, p.CurrentLeader.LeaderEpoch)
		require.Len(t, resp.Brokers, 1)
		require.EqualValues(t, 2, resp.Brokers[0].NodeID)
		require.Equal(t, "127.0.0.1", resp.Brokers[0].Host)
		require.Equal(t, fc.nodes[1].port(t), resp.Brokers[0].Port)
		require.Equal(t, "b", *resp.Brokers[0].Rack)
	}
	require.EqualValues(t, 3, topic.parts[0].replicas[1].HighWatermark())

	for version := int16(1); version <= 10; version++ {
		parts := ask[*kmsg.ListOffsetsResponse](c, listRequest(version, offsetLatest, topic, 0, 1)).Topics[0].Partitions
		require.EqualValues(t, kafkatype.NotLeaderOrFollower, parts[0].ErrorCode)
		require.EqualValues(t, -1, parts[0].Offset)
		require.Zero(t, parts[1].ErrorCode)
		require.Zero(t, parts[1].Offset)
	}
	end := kmsg.NewPtrOffsetForLeaderEpochRequest()
	end.Version = 4
	et := kmsg.NewOffsetForLeaderEpochRequestTopic()
	et.Topic = "t"
	et.Partitions = append(et.Partitions, kmsg.NewOffsetForLeaderEpochRequestTopicPartition())
	end.Topics = append(end.Topics, et)
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, ask[*kmsg.OffsetForLeaderEpochResponse](c, end).Topics[0].Partitions[0].ErrorCode)
	del := kmsg.NewPtrDeleteRecordsRequest()
	dt := kmsg.NewDeleteRecordsRequestTopic()
	dt.Topic = "t"
	dt.Partitions = append(dt.Partitions, kmsg.NewDeleteRecordsRequestTopicPartition())
	del.Topics = append(del.Topics, dt)
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, ask[*kmsg.DeleteRecordsResponse](c, del).Topics[0].Partitions[0].ErrorCode)

	// The leader serves the requests that this node rejects.
	leader := fc.nodes[1].dial(t)
	fc.replicate(t, topic, 0, 2)
	end.Topics[0].Partitions[0].LeaderEpoch = 0
	epochs := ask[*kmsg.OffsetForLeaderEpochResponse](leader, end).Topics[0].Partitions[0]
	require.Zero(t, epochs.ErrorCode)
	require.EqualValues(t, 0, epochs.LeaderEpoch)
	require.EqualValues(t, 3, epochs.EndOffset)
	leader.produce(topic, 0, 1)

	// A Fetch sent to a node without a replica, and a Fetch too old for follower fetching.
	other := fc.nodes[2].dial(t)
	for version := int16(4); version <= 18; version++ {
		resp := ask[*kmsg.FetchResponse](other, fetchRequest(version, alone, 0))
		p := resp.Topics[0].Partitions[0]
		require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode)
		if version >= 12 {
			require.EqualValues(t, 1, p.CurrentLeader.LeaderID)
			require.EqualValues(t, 0, p.CurrentLeader.LeaderEpoch)
		}
		if version >= 16 {
			require.Len(t, resp.Brokers, 1)
			require.EqualValues(t, 1, resp.Brokers[0].NodeID)
			require.Equal(t, fc.nodes[0].port(t), resp.Brokers[0].Port)
			require.Equal(t, "a", *resp.Brokers[0].Rack)
		} else {
			require.Empty(t, resp.Brokers)
		}
		resp = ask[*kmsg.FetchResponse](c, fetchRequest(version, topic, 0))
		want := kafkatype.None
		if version < 11 {
			want = kafkatype.NotLeaderOrFollower
		}
		require.EqualValues(t, want, resp.Topics[0].Partitions[0].ErrorCode)
	}

	// A deposed leader that finds out only from the other nodes.
	fc.mu.Lock()
	fc.deposed[1] = true
	fc.mu.Unlock()
	late := ask[*kmsg.ProduceResponse](c, produceRequest(12, topic, 1, testBatch(t, 1, 1)))
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, late.Topics[0].Partitions[0].ErrorCode)
	require.EqualValues(t, 2, late.Topics[0].Partitions[0].CurrentLeader.LeaderID)
	require.EqualValues(t, 9, late.Topics[0].Partitions[0].CurrentLeader.LeaderEpoch)
	require.Len(t, late.Brokers, 1)
	for _, p := range ask[*kmsg.ListOffsetsResponse](c, listRequest(7, offsetLatest, topic, 0, 1)).Topics[0].Partitions {
		require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode)
	}
}

// The client's leader epoch is checked against the current epoch (KIP-320).
func TestLeaderEpochs(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	c := fc.nodes[0].dial(t)
	c.produce(topic, 0, 2)
	fc.lead(topic, 0, 2)
	fc.lead(topic, 0, 1) // in epoch 2
	for epoch, want := range map[int32]kafkatype.Code{-1: kafkatype.None, 0: kafkatype.FencedLeaderEpoch, 1: kafkatype.FencedLeaderEpoch, 2: kafkatype.None, 3: kafkatype.UnknownLeaderEpoch} {
		for version := int16(9); version <= 18; version++ {
			req := fetchRequest(version, topic, 0)
			req.Topics[0].Partitions[0].CurrentLeaderEpoch = epoch
			resp := ask[*kmsg.FetchResponse](c, req)
			p := resp.Topics[0].Partitions[0]
			require.EqualValues(t, want, p.ErrorCode, "epoch %d", epoch)
			if want == kafkatype.FencedLeaderEpoch && version >= 12 {
				require.EqualValues(t, 1, p.CurrentLeader.LeaderID)
				require.EqualValues(t, 2, p.CurrentLeader.LeaderEpoch)
			}
			if want == kafkatype.FencedLeaderEpoch && version >= 16 {
				require.Len(t, resp.Brokers, 1)
				require.Equal(t, fc.nodes[0].port(t), resp.Brokers[0].Port)
			}
		}
		list := kmsg.NewPtrListOffsetsRequest()
		list.Version = 4
		lt := kmsg.NewListOffsetsRequestTopic()
		lt.Topic = "t"
		lp := kmsg.NewListOffsetsRequestTopicPartition()
		lp.Timestamp, lp.CurrentLeaderEpoch = offsetLatest, epoch
		lt.Partitions = append(lt.Partitions, lp)
		list.Topics = append(list.Topics, lt)
		o := ask[*kmsg.ListOffsetsResponse](c, list).Topics[0].Partitions[0]
		require.EqualValues(t, want, o.ErrorCode)
		if want == kafkatype.None {
			require.EqualValues(t, 2, o.Offset)
			require.EqualValues(t, 2, o.LeaderEpoch)
		}
		end := kmsg.NewPtrOffsetForLeaderEpochRequest()
		end.Version = 3
		et := kmsg.NewOffsetForLeaderEpochRequestTopic()
		et.Topic = "t"
		ep := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		ep.CurrentLeaderEpoch, ep.LeaderEpoch = epoch, 1
		et.Partitions = append(et.Partitions, ep)
		end.Topics = append(end.Topics, et)
		require.EqualValues(t, want, ask[*kmsg.OffsetForLeaderEpochResponse](c, end).Topics[0].Partitions[0].ErrorCode)
	}
}

// A follower serves the records that it has and waits for the rest. If they do not arrive, the
// leader decides whether the offset exists (KIP-392).
func TestFetchFromFollower(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	leader, follower := fc.nodes[0].dial(t), fc.nodes[1].dial(t)
	leader.produce(topic, 0, 2)

	// Racks: none, the leader's, a follower's, and one without nodes.
	for rack, want := range map[string]int32{"": -1, "a": -1, "b": 2, "c": 3, "d": -1} {
		req := fetchRequest(11, topic, 0)
		req.Rack = rack
		p := ask[*kmsg.FetchResponse](leader, req).Topics[0].Partitions[0]
		require.Zero(t, p.ErrorCode)
		require.Equal(t, want, p.PreferredReadReplica, "rack %q", rack)
		require.Equal(t, want == -1, len(p.RecordBatches) > 0)
	}
	for _, offset := range []int64{-1, 3} {
		req := fetchRequest(11, topic, 0)
		req.Rack, req.Topics[0].Partitions[0].FetchOffset = "b", offset
		p := ask[*kmsg.FetchResponse](leader, req).Topics[0].Partitions[0]
		require.EqualValues(t, kafkatype.OffsetOutOfRange, p.ErrorCode, "clients trust this error only from the leader")
		require.EqualValues(t, -1, p.PreferredReadReplica)
	}
	fc.mu.Lock()
	topic.parts[0].InSync = []int32{1, 3}
	fc.mu.Unlock()
	out := fetchRequest(11, topic, 0)
	out.Rack = "b"
	require.EqualValues(t, -1, ask[*kmsg.FetchResponse](leader, out).Topics[0].Partitions[0].PreferredReadReplica, "not in sync")

	at := func(offset int64, wait int32) *kmsg.FetchRequest {
		req := fetchRequest(11, topic, 0)
		req.Topics[0].Partitions[0].FetchOffset, req.MaxWaitMillis = offset, wait
		return req
	}
	p := ask[*kmsg.FetchResponse](follower, at(0, 0)).Topics[0].Partitions[0]
	require.Zero(t, p.ErrorCode)
	require.Empty(t, p.RecordBatches)
	require.Zero(t, p.HighWatermark)
	p = ask[*kmsg.FetchResponse](follower, at(2, 50)).Topics[0].Partitions[0]
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode)
	wait := at(1, 300_000) // beyond the deadline of the connection
	follower.Send(wait)
	fc.replicate(t, topic, 0, 2)
	p = follower.Receive(wait).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	require.Zero(t, p.ErrorCode)
	require.NotEmpty(t, p.RecordBatches)
	require.EqualValues(t, 2, p.HighWatermark)
}

// A follower cannot tell a valid offset that it lacks from an invalid one, so it sends the client to the leader for both.
func TestLaggingFollowerRedirectsToLeader(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	leader, follower := fc.nodes[0].dial(t), fc.nodes[1].dial(t)
	leader.produce(topic, 0, 2)
	for offset, atLeader := range map[int64]kafkatype.Code{1: kafkatype.None, 2: kafkatype.None, 3: kafkatype.OffsetOutOfRange} {
		for version := int16(fetchVersionFollower); version <= findAPI(int16(kmsg.Fetch)).Max; version++ {
			for _, tt := range []struct {
				isolation int8
				wait      int32
			}{{0, 0}, {0, 1}, {isolationCommitted, 0}} {
				req := fetchRequest(version, topic, 0)
				req.IsolationLevel, req.MaxWaitMillis, req.Topics[0].Partitions[0].FetchOffset = tt.isolation, tt.wait, offset
				p := ask[*kmsg.FetchResponse](follower, req).Topics[0].Partitions[0]
				require.EqualValues(t, kafkatype.NotLeaderOrFollower, p.ErrorCode, "offset %d, version %d, %+v", offset, version, tt)
				require.EqualValues(t, 1, p.PreferredReadReplica)
				if req.IsFlexible() {
					require.EqualValues(t, 1, p.CurrentLeader.LeaderID)
				}
				require.EqualValues(t, atLeader, ask[*kmsg.FetchResponse](leader, req).Topics[0].Partitions[0].ErrorCode)
			}
		}
	}
}

// A newly elected leader may not have applied records that its predecessor served, so it runs a
// read barrier before it reports an offset as out of range.
func TestFetchFromANewLeader(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	leader := fc.nodes[0].dial(t)
	leader.produce(topic, 0, 2)
	fc.lead(topic, 0, 2)
	c := fc.nodes[1].dial(t)
	at := func(offset int64) (*kmsg.FetchResponse, int16) {
		req := fetchRequest(11, topic, 0)
		req.Topics[0].Partitions[0].FetchOffset = offset
		resp := ask[*kmsg.FetchResponse](c, req)
		return resp, resp.Topics[0].Partitions[0].ErrorCode
	}
	fc.mu.Lock()
	fc.barrier = func() {
		fc.mu.Lock()
		fc.barrier = nil
		fc.mu.Unlock()
		fc.replicate(t, topic, 0, 2)
	}
	fc.mu.Unlock()
	resp, code := at(2)
	require.Zero(t, code)
	require.EqualValues(t, 2, resp.Topics[0].Partitions[0].HighWatermark)
	_, code = at(3)
	require.EqualValues(t, kafkatype.OffsetOutOfRange, code)
	fc.mu.Lock()
	fc.deposed = map[int32]bool{2: true}
	fc.mu.Unlock()
	_, code = at(3)
	require.EqualValues(t, kafkatype.NotLeaderOrFollower, code)
}

// An out-of-range offset is reported together with another partition's error. That error may be in
// every response, and would otherwise hide it forever.
func TestFetchOutOfRangeWithOtherError(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	c := fc.nodes[0].dial(t)
	req := fetchRequest(12, topic, 0, 7)
	req.Topics[0].Partitions[0].FetchOffset = 3
	parts := ask[*kmsg.FetchResponse](c, req).Topics[0].Partitions
	require.EqualValues(t, kafkatype.OffsetOutOfRange, parts[0].ErrorCode)
	require.EqualValues(t, kafkatype.UnknownTopicOrPartition, parts[1].ErrorCode)
}

// A waiting Fetch completes immediately when the leader changes.
func TestFetchLeaderMoves(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	c := fc.nodes[0].dial(t)
	for _, version := range []int16{10, 16} {
		req := fetchRequest(version, topic, 0)
		req.MaxWaitMillis = 300_000 // beyond the deadline of the connection
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = int32(topic.parts[0].Epoch)
		c.Send(req)
		r := topic.parts[0].replicas[1]
		require.Eventually(t, func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return len(r.watchers) == 1
		}, 10*time.Second, time.Millisecond)
		fc.lead(topic, 0, 2)
		p := c.Receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		require.EqualValues(t, kafkatype.FencedLeaderEpoch, p.ErrorCode)
		r.mu.Lock()
		watchers := len(r.watchers)
		r.mu.Unlock()
		require.Zero(t, watchers)
		fc.lead(topic, 0, 1)
	}
}

func TestClusterCoordinator(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.Version, find.CoordinatorKeys = 4, []string{"g", "h", "g"}
	old := kmsg.NewPtrFindCoordinatorRequest()
	old.Version, old.CoordinatorKey = 2, "g"
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Version, beat.Group = 4, "g"
	for i, n := range fc.nodes {
		c := n.dial(t)
		resp := ask[*kmsg.FindCoordinatorResponse](c, find)
		require.Len(t, resp.Coordinators, 2, "each key once")
		for _, o := range resp.Coordinators {
			require.Zero(t, o.ErrorCode)
			require.EqualValues(t, 2, o.NodeID)
			require.Equal(t, "127.0.0.1", o.Host)
			require.Equal(t, fc.nodes[1].port(t), o.Port)
		}
		require.EqualValues(t, 2, ask[*kmsg.FindCoordinatorResponse](c, old).NodeID)
		want := kafkatype.NotCoordinator
		if i == 1 {
			want = kafkatype.None
		}
		require.EqualValues(t, want, ask[*kmsg.HeartbeatResponse](c, beat).ErrorCode)
	}
	fc.mu.Lock()
	fc.loading = true
	fc.mu.Unlock()
	c := fc.nodes[1].dial(t)
	require.EqualValues(t, kafkatype.CoordinatorLoadInProgress, ask[*kmsg.HeartbeatResponse](c, beat).ErrorCode)
	for _, nobody := range []int32{kafkatype.NoNode, 17} { // no coordinator, and a node that just went down
		fc.mu.Lock()
		fc.coordinator = nobody
		fc.mu.Unlock()
		resp := ask[*kmsg.FindCoordinatorResponse](c, find)
		require.EqualValues(t, kafkatype.CoordinatorNotAvailable, resp.Coordinators[0].ErrorCode)
		require.EqualValues(t, kafkatype.NoNode, resp.Coordinators[0].NodeID)
		require.EqualValues(t, kafkatype.CoordinatorNotAvailable, ask[*kmsg.FindCoordinatorResponse](c, old).ErrorCode)
	}
	find.CoordinatorType = 1
	require.EqualValues(t, kafkatype.TransactionalIDAuthorization, ask[*kmsg.FindCoordinatorResponse](c, find).Coordinators[0].ErrorCode, "clients treat this code as fatal")
	find.CoordinatorType = 2
	require.EqualValues(t, kafkatype.InvalidRequest, ask[*kmsg.FindCoordinatorResponse](c, find).Coordinators[0].ErrorCode)
}
