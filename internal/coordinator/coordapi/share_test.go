package coordapi_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordapi"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
)

// willingLeaders accepts every change, and reports the same progress for every partition.
type willingLeaders struct{}

func (willingLeaders) Enable(context.Context) error                    { return nil }
func (willingLeaders) StoreDefaults(context.Context, string) error     { return nil }
func (willingLeaders) HasWorker(context.Context, string) (bool, error) { return false, nil }
func (willingLeaders) Create(_ context.Context, c coordinator.ShareChange) []error {
	return make([]error, len(c.Partitions))
}
func (l willingLeaders) Reset(ctx context.Context, c coordinator.ShareChange) []error {
	return l.Create(ctx, c)
}
func (l willingLeaders) Delete(ctx context.Context, c coordinator.ShareChange) []error {
	return l.Create(ctx, c)
}
func (willingLeaders) Describe(_ context.Context, _ string, tp coordinator.TopicPartitions) (out []coordinator.ShareProgress) {
	for range tp.Partitions {
		out = append(out, coordinator.ShareProgress{StartOffset: 5, LeaderEpoch: 2, Lag: 7})
	}
	return out
}

func TestShareGroupAPIs(t *testing.T) {
	co, err := coordinator.New(coordinator.Options{Topics: oneTopic{}, Partitions: 1, Share: coordinator.ShareOptions{Partitions: willingLeaders{}},
		Logs: func(context.Context, int32) (coordinator.Log, error) { return &endingLog{}, nil }})
	require.NoError(t, err)
	defer func() { require.NoError(t, co.Close()) }()
	s := coordapi.Server{
		Coordinator: func(context.Context, string, bool) (*coordinator.Coordinator, error) { return co, nil },
		CheckGroup:  func(string) error { return nil },
		Code: func(err error) kafkatype.Code {
			for _, c := range errortable.Groups {
				if errors.Is(err, c.Err) {
					return c.Code
				}
			}
			require.NoError(t, err)
			return kafkatype.None
		},
	}
	ask := func(req kmsg.Request) kmsg.Response {
		return s.Serve(t.Context(), kafka.Client{ID: "c", Host: "h"}, req)
	}
	id, groups := [16]byte{1}, []string{"g"}

	joined := ask(&kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", RackID: new("r"), SubscribedTopicNames: []string{"t"}}).(*kmsg.ShareGroupHeartbeatResponse)
	require.Equal(t, &kmsg.ShareGroupHeartbeatResponse{MemberID: new("m"), MemberEpoch: 3, HeartbeatIntervalMillis: 5000,
		Assignment: &kmsg.ShareGroupHeartbeatResponseAssignment{
			TopicPartitions: []kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{{TopicID: id, Partitions: []int32{0, 1}}}}}, joined)

	described := ask(&kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"g", "other", "g"}}).(*kmsg.ShareGroupDescribeResponse).Groups
	require.Len(t, described, 2)
	require.Equal(t, kmsg.ShareGroupDescribeResponseGroup{GroupID: "g", GroupState: "Stable", GroupEpoch: 3, AssignmentEpoch: 3, Assignor: "simple",
		AuthorizedOperations: -1 << 31, Members: []kmsg.ShareGroupDescribeResponseGroupMember{{MemberID: "m", RackID: new("r"), MemberEpoch: 3,
			ClientID: "c", ClientHost: "h", SubscribedTopicNames: []string{"t"}, Assignment: kmsg.ShareGroupDescribeResponseGroupMemberAssignment{
				TopicPartitions: []kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{{TopicID: id, Topic: "t", Partitions: []int32{0, 1}}}}}}}, described[0])
	require.EqualValues(t, kafkatype.GroupIDNotFound, described[1].ErrorCode)
	require.EqualValues(t, kafkatype.GroupIDNotFound, ask(&kmsg.DescribeGroupsRequest{Version: 6, Groups: groups}).(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode)
	require.EqualValues(t, kafkatype.GroupIDNotFound, ask(&kmsg.ConsumerGroupDescribeRequest{Groups: groups}).(*kmsg.ConsumerGroupDescribeResponse).Groups[0].ErrorCode)
	require.Equal(t, []kmsg.ListGroupsResponseGroup{{Group: "g", ProtocolType: "share", GroupState: "Stable", GroupType: "share"}},
		ask(&kmsg.ListGroupsRequest{TypesFilter: []string{"Share"}}).(*kmsg.ListGroupsResponse).Groups)

	offsets := func(topics []kmsg.DescribeShareGroupOffsetsRequestGroupTopic) []kmsg.DescribeShareGroupOffsetsResponseGroupTopic {
		req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g", Topics: topics}}}
		return ask(req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics
	}
	require.Equal(t, []kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "t", TopicID: id, Partitions: []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
		{StartOffset: 5, LeaderEpoch: 2, Lag: 7}, {Partition: 1, StartOffset: 5, LeaderEpoch: 2, Lag: 7}}}}, offsets(nil))
	require.Empty(t, offsets([]kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}))

	alter := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: 1}, {Partition: 2}}}}}
	remove := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "t"}, {Topic: "t"}}}
	require.EqualValues(t, kafkatype.NonEmptyGroup, ask(alter).(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode)
	require.EqualValues(t, kafkatype.NonEmptyGroup, ask(remove).(*kmsg.DeleteShareGroupOffsetsResponse).ErrorCode)
	ask(&kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", MemberEpoch: -1})
	altered := ask(alter).(*kmsg.AlterShareGroupOffsetsResponse).Topics[0]
	require.Equal(t, id, altered.TopicID)
	require.Equal(t, kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: 1}, altered.Partitions[0])
	require.EqualValues(t, kafkatype.UnknownTopicOrPartition, altered.Partitions[1].ErrorCode)
	require.Equal(t, []kmsg.DeleteShareGroupOffsetsResponseTopic{{Topic: "t", TopicID: id}}, ask(remove).(*kmsg.DeleteShareGroupOffsetsResponse).Topics)
	require.Empty(t, offsets(nil))
}
