package kafka

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// allow creates ACLs with an admin client.
func allow(t *testing.T, admin *kadm.Client, b *kadm.ACLBuilder) {
	t.Helper()
	created, err := admin.CreateACLs(kafkatest.Context(t), b)
	require.NoError(t, err)
	for _, r := range created {
		require.NoError(t, r.Err, r.ErrMessage)
	}
}

// With the ACLs that kafka-acls grants for --producer and --consumer, an authenticated producer and
// consumer group work, and can access nothing else.
func TestACLsForProducerAndConsumer(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.AutoCreateTopics = true }))
	open := leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())
	for _, user := range []string{"ann", "bob", "root"} {
		storeUser(t, open, user, user, kadm.ScramSha256)
	}
	addr := leattest.ServeKafka(t, log, func(o *kafka.Options) { o.Access = &access.Policy{SuperUsers: []string{"root"}} })
	as := func(user string, opts ...kgo.Opt) *kgo.Client {
		return kafkatest.Client(t, addr, append(opts, kgo.SASL(logins(user, user)["SCRAM-SHA-256"]), kgo.RequestRetries(0))...)
	}
	admin := kadm.NewClient(as("root"))
	ctx := kafkatest.Context(t)
	_, err := admin.CreateTopic(ctx, 1, 1, nil, "secret")
	require.NoError(t, err)
	require.NoError(t, as("root").ProduceSync(ctx, &kgo.Record{Topic: "secret", Value: []byte("hidden")}).FirstErr())
	allow(t, admin, kadm.NewACLs().Topics("orders-").ResourcePatternType(kadm.ACLPatternPrefixed).Allow("User:ann").Operations(kmsg.ACLOperationWrite, kmsg.ACLOperationDescribe, kmsg.ACLOperationCreate))
	allow(t, admin, kadm.NewACLs().Topics("orders-").ResourcePatternType(kadm.ACLPatternPrefixed).Allow("User:bob").Operations(kmsg.ACLOperationRead, kmsg.ACLOperationDescribe))
	allow(t, admin, kadm.NewACLs().Groups("billing").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:bob").Operations(kmsg.ACLOperationRead))

	// An idempotent producer creates its topic and cannot produce to any other.
	ann := as("ann", kgo.AllowAutoTopicCreation())
	require.NoError(t, ann.ProduceSync(ctx, &kgo.Record{Topic: "orders-eu", Value: []byte("1")}).FirstErr())
	require.ErrorIs(t, ann.ProduceSync(ctx, &kgo.Record{Topic: "secret", Value: []byte("2")}).FirstErr(), kerr.TopicAuthorizationFailed)
	require.ErrorIs(t, ann.ProduceSync(ctx, &kgo.Record{Topic: "other", Value: []byte("2")}).FirstErr(), kerr.TopicAuthorizationFailed)

	// Groups of both protocols subscribe by pattern, which the client or the coordinator matches.
	//lint:ignore SA1029 it is how kgo is told to use KIP-848
	for name, ctx := range map[string]context.Context{"classic": ctx, "KIP-848": context.WithValue(ctx, "opt_in_kafka_next_gen_balancer_beta", true)} {
		bob := as("bob", kgo.WithContext(ctx), kgo.ConsumerGroup("billing"), kgo.ConsumeRegex(), kgo.ConsumeTopics(".*"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		records := kafkatest.Consume(ctx, t, bob, 1)
		require.Len(t, records, 1, name)
		require.Equal(t, "orders-eu", records[0].Topic)
		require.NoError(t, bob.CommitUncommittedOffsets(ctx))
		require.NoError(t, bob.LeaveGroupContext(ctx))
		_, err := admin.DeleteGroup(ctx, "billing")
		require.NoError(t, err)
	}
	_, err = kadm.NewClient(as("bob")).FetchOffsets(ctx, "other")
	require.ErrorIs(t, err, kerr.GroupAuthorizationFailed)
	topics, err := kadm.NewClient(as("bob")).ListTopics(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"orders-eu"}, topics.Names())
	listed, err := admin.DescribeACLs(ctx, kadm.NewACLs().AnyResource().Allow().AllowHosts().Deny().DenyHosts().Operations().ResourcePatternType(kadm.ACLPatternAny))
	require.NoError(t, err)
	described := 0
	for _, l := range listed {
		require.NoError(t, l.Err)
		described += len(l.Described)
	}
	require.Equal(t, 6, described)
}

// As in Kafka, a KIP-848 pattern matches internal topics too, if the client may describe them.
func TestPatternSubscriptionMatchesInternalTopics(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{})
	require.NoError(t, err)
	// Looking up a coordinator creates the internal topic.
	admin := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())))
	require.NoError(t, admin.FindGroupCoordinators(ctx, "g").Error())
	topics, err := admin.ListTopicsWithInternal(ctx)
	require.NoError(t, err)
	require.True(t, topics["__consumer_offsets"].IsInternal)

	allowing := func(topics string) leat.KafkaOption {
		return leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{{Name: "ann", Password: "ann"}}, Rules: []leat.KafkaRule{
			{User: "ANONYMOUS", Operation: "read", Resource: "group:*"}, {User: "ANONYMOUS", Operation: "read", Resource: topics}}})
	}
	callback := func(o *kafka.Options) {
		o.Access = &access.Policy{Anonymous: true, AllowWithoutRule: true, Allow: func(_ context.Context, _ access.Identity, _ string, a []access.Action) []bool {
			return slices.Repeat([]bool{true}, len(a))
		}}
	}
	both, regular := []string{"__consumer_offsets", "orders"}, []string{"orders"}
	for group, tt := range map[string]struct {
		option leat.KafkaOption
		want   []string
	}{
		"open": {leat.WithKafkaNoAuthentication(), both}, "wildcard": {allowing("topic:*"), both}, "prefix": {allowing("topic:o*"), regular}, "callback": {callback, regular},
	} {
		client := kafkatest.Client(t, leattest.ServeKafka(t, log, tt.option))
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group, req.MemberID, req.RebalanceTimeoutMillis, req.SubscribedTopicRegex = group, "m", 60_000, new(".*")
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		resp, err := req.RequestWith(ctx, client)
		require.NoError(t, err, group)
		require.NoError(t, kerr.ErrorForCode(resp.ErrorCode), group)
		described, err := kadm.NewClient(client).DescribeConsumerGroups(ctx, group)
		require.NoError(t, err, group)
		require.Len(t, described[group].Members, 1, group)
		require.ElementsMatch(t, tt.want, described[group].Members[0].Assignment.Topics(), group)
	}
}
