package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// Without an authorizer, all operations are reported as authorized on request, in Kafka's encoding
// (KIP-430).
func TestAuthorizedOperations(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	name, missing := fc.addTopic(t, "t", 1, 1).name, "missing"
	c := fc.nodes[0].dial(t)
	for _, wanted := range []bool{false, true} {
		cluster, topic := int32(-1<<31), int32(-1<<31)
		if wanted {
			cluster, topic = 8096, 3576
		}
		meta := kmsg.NewPtrMetadataRequest()
		meta.Version, meta.IncludeClusterAuthorizedOperations, meta.IncludeTopicAuthorizedOperations = 10, wanted, wanted
		for _, of := range []*string{&name, &missing} {
			meta.Topics = append(meta.Topics, kmsg.MetadataRequestTopic{Topic: of})
		}
		resp := ask[*kmsg.MetadataResponse](c, meta)
		require.Equal(t, cluster, resp.AuthorizedOperations)
		require.Len(t, resp.Topics, 2)
		for i := range resp.Topics {
			require.Equal(t, topic, resp.Topics[i].AuthorizedOperations)
		}
		describe := kmsg.NewPtrDescribeClusterRequest()
		describe.IncludeClusterAuthorizedOperations = wanted
		require.Equal(t, cluster, ask[*kmsg.DescribeClusterResponse](c, describe).ClusterAuthorizedOperations)
	}
	partitions := kmsg.NewPtrDescribeTopicPartitionsRequest()
	partitions.ResponsePartitionLimit = 10
	require.EqualValues(t, 3576, ask[*kmsg.DescribeTopicPartitionsResponse](c, partitions).Topics[0].AuthorizedOperations)
}

// Tools infer the Kafka version from the features (KIP-584).
func TestFeatures(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version, req.ClientSoftwareName, req.ClientSoftwareVersion = 3, "test", "1"
	resp := ask[*kmsg.ApiVersionsResponse](fc.nodes[0].dial(t), req)
	require.Positive(t, resp.FinalizedFeaturesEpoch, "-1 would say that they are not known")
	levels := map[string]int16{}
	for i, f := range resp.FinalizedFeatures {
		levels[f.Name] = f.MaxVersionLevel
		s := resp.SupportedFeatures[i]
		require.Equal(t, f.Name, s.Name)
		require.LessOrEqual(t, s.MinVersion, f.MaxVersionLevel)
		require.GreaterOrEqual(t, s.MaxVersion, f.MaxVersionLevel)
		require.Positive(t, s.MinVersion, "old clients fail on 0")
	}
	require.Equal(t, map[string]int16{"metadata.version": 27, "group.version": 1, "share.version": 1}, levels)
}

// An offset is returned with its record's leader epoch, and the log end with the current epoch. A
// future epoch has no end offset.
func TestOffsetsIncludeLeaderEpoch(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	c := fc.nodes[0].dial(t)
	list := func(version int16, timestamp int64) kmsg.ListOffsetsResponseTopicPartition {
		req := listRequest(1, 1, topic, 0)
		req.Version, req.Topics[0].Partitions[0].Timestamp = version, timestamp
		return ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
	}
	require.Zero(t, list(10, offsetEarliest).LeaderEpoch, "an empty log has the current epoch")
	c.produce(topic, 0, 2)
	fc.lead(topic, 0, 1)
	fc.lead(topic, 0, 1)
	c.produce(topic, 0, 1)
	fc.lead(topic, 0, 1)
	for timestamp, want := range map[int64][2]int64{ // offset and epoch
		offsetLatest: {3, 3}, offsetEarliest: {0, 0}, offsetEarliestLocal: {0, 0}, 1: {0, 0},
	} {
		o := list(10, timestamp)
		require.Zero(t, o.ErrorCode)
		require.Equal(t, want, [2]int64{o.Offset, int64(o.LeaderEpoch)}, "timestamp %d", timestamp)
	}
	for timestamp, since := range map[int64]int16{offsetMaxTimestamp: 7, offsetEarliestLocal: 8, offsetLatestTiered: 9, offsetPendingUpload: 11} {
		require.EqualValues(t, kafkatype.UnsupportedVersion, list(since-1, timestamp).ErrorCode)
		require.Zero(t, list(since, timestamp).ErrorCode)
	}

	for epoch, want := range map[int32][2]int64{0: {0, 2}, 2: {2, 3}, 3: {3, 3}, 4: {-1, -1}, 100: {-1, -1}, -1: {-1, -1}} {
		req := kmsg.NewPtrOffsetForLeaderEpochRequest()
		req.Version = 4
		rt := kmsg.NewOffsetForLeaderEpochRequestTopic()
		rp := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		rt.Topic, rp.LeaderEpoch = "t", epoch
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		o := ask[*kmsg.OffsetForLeaderEpochResponse](c, req).Topics[0].Partitions[0]
		require.Zero(t, o.ErrorCode)
		require.Equal(t, want, [2]int64{int64(o.LeaderEpoch), o.EndOffset}, "epoch %d", epoch)
	}
}
