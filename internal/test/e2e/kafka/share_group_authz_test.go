package kafka

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
)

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
		require.Zero(x, join("plain"))

		// A new group must not adopt a topic that the client cannot write. A group that already has that topic stays open.
		for _, name := range []string{"dlq.foreign", "dlq.plain"} {
			_, err := x.log.CreateTopic(x.Context(), name, leat.TopicConfig{})
			require.NoError(x, err)
		}
		deny(kmsg.ACLOperationWrite, "dlq.plain")
		require.EqualValues(x, kafkatype.TopicAuthorizationFailed, join("foreign"))
		reset := m.RoundTrip(&kmsg.AlterShareGroupOffsetsRequest{GroupID: "foreign", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}}}})
		require.EqualValues(x, kafkatype.TopicAuthorizationFailed, reset.(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode)
		require.Zero(x, join("plain"))

		deny(kmsg.ACLOperationRead, "t")
		require.EqualValues(x, kafkatype.TopicAuthorizationFailed, join("g"), "the group stops retention")
		require.EqualValues(x, kafkatype.TopicAuthorizationFailed, join("new"), "so would a new group")
		for name, value := range map[string]string{topic: "dlq.own", "errors.deadletterqueue.copy.record.enable": "true", "leat.share.keep": "true"} {
			require.ErrorIs(x, c.alter(groupKind, "plain", setConfig, name, value), kerr.TopicAuthorizationFailed, name)
			require.NoError(x, c.alter(groupKind, "unused", setConfig, name, value), name)
		}
		require.NoError(x, c.alter(groupKind, "g", setConfig, "share.delivery.count.limit", "3"))
	}, func(o *kafka.Options) { o.Access = &access.Policy{Anonymous: true, AllowWithoutRule: true} })
}
