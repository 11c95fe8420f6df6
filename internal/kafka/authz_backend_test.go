package kafka

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// Environment variables with the addresses of an external Kafka broker, such as the one that "make
// test-clients" starts: a listener that gives unauthenticated clients full access, and a listener
// on which users u0, u1, ... authenticate with PLAIN, with their name as the password.
const (
	kafkaEnv      = "LEAT_TEST_KAFKA"
	kafkaLoginEnv = "LEAT_TEST_KAFKA_LOGIN"
)

// TestRightsElsewhere sends the requests of TestAuthorizationOfEachAPI to an external Kafka broker
// and expects the same results, which verifies that their shared table matches Kafka.
func TestRightsElsewhere(t *testing.T) {
	if os.Getenv(kafkaLoginEnv) == "" {
		t.Skipf("%s names no Kafka", kafkaLoginEnv)
	}
	t.Run("kafka", func(t *testing.T) {
		k := newExternalKafka(t)
		k.askAboutShareGroup()
		k.join()
		k.askAll(func(name string) bool {
			return !slices.Contains(skippedOnKafka, name) && !slices.Contains(needShareGroup, name)
		})
	})
}

// askAll sends the requests whose names match.
func (k *externalKafka) askAll(match func(name string) bool) {
	byWith := make(map[string][]func())
	for i := range apis() {
		key := apis()[i].Key
		for _, one := range guardedAPIs[key] {
			if !match(key.Name() + " " + one.name) {
				continue
			}
			byWith[one.with] = append(byWith[one.with], func() { k.askAsEach(key, max(apis()[i].Min, k.least[int16(key)]), &one) })
		}
	}
	order := slices.Sorted(maps.Keys(byWith))
	slices.Reverse(order) // run last the cases that need no other permission, which delete the topic
	for _, with := range order {
		permissions := strings.FieldsFunc(with, func(r rune) bool { return r == ',' })
		for i, right := range permissions {
			k.allow("*", strings.TrimSpace(right))
			k.awaitRules("*", i+1)
		}
		for _, ask := range byWith[with] {
			ask()
		}
		for _, right := range permissions {
			k.revoke(strings.TrimSpace(right))
		}
		k.awaitRules("*", 0)
	}
}

// skippedOnKafka lists requests that need a transaction or a leat-specific feature, or for which leat demands more than Kafka.
var skippedOnKafka = []string{"Produce in a transaction", "DescribeTransactions its topics", "ListTransactions ", "AddPartitionsToTxn by a node",
	"IncrementalAlterConfigs node's replicas", "ShareGroupHeartbeat its topics"}

// needShareGroup lists the requests for which g must be a share group: with offsets, and for the last
// with a member.
var needShareGroup = []string{"DescribeShareGroupOffsets all", "AlterShareGroupOffsets the topic", "DeleteShareGroupOffsets the topic", "ShareGroupDescribe its topics"}

// askAboutShareGroup sends the requests of needShareGroup, and deletes the group.
func (k *externalKafka) askAboutShareGroup() {
	var epoch int32
	beat := func() (assigned bool) {
		req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g", MemberID: "m", MemberEpoch: epoch, SubscribedTopicNames: []string{"t"}}
		resp := ask[*kmsg.ShareGroupHeartbeatResponse](k.admin, req)
		require.Zero(k.t, resp.ErrorCode)
		epoch = resp.MemberEpoch
		return resp.Assignment != nil && len(resp.Assignment.TopicPartitions) > 0
	}
	k.await(func() bool {
		ask[*kmsg.FindCoordinatorResponse](k.admin, &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"g"}})
		resp := ask[*kmsg.AlterShareGroupOffsetsResponse](k.admin, alterShareOffsets(nil))
		return resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	for i, name := range needShareGroup {
		if i == len(needShareGroup)-1 {
			k.await(beat) // Kafka checks only the assigned topics
		}
		k.askAll(func(other string) bool { return other == name })
	}
	epoch = -1
	beat()
	k.await(func() bool {
		return ask[*kmsg.DeleteGroupsResponse](k.admin, &kmsg.DeleteGroupsRequest{Groups: []string{"g"}}).Groups[0].ErrorCode == 0
	})
}

// kafkaDifferences lists the cases in which Apache Kafka differs.
var kafkaDifferences = map[string]string{
	// Kafka brokers send this request to each other. leat's nodes bypass the ACLs, and no other
	// client should have this permission.
	`OffsetForLeaderEpoch  with "cluster-action on cluster"`: "gets [], want 29",
}

// externalKafka is an external Kafka broker with a topic t and a group g.
type externalKafka struct {
	t           *testing.T
	admin       *testClient
	node        *guardedNode    // holds the topic
	least       map[int16]int16 // minimum version of each API
	permissions []string
	users       []*testClient // one per permission
	asked       string        // the last request
}

func newExternalKafka(t *testing.T) *externalKafka {
	k := &externalKafka{t: t, admin: &testClient{kafkatest.Dial(t, os.Getenv(kafkaEnv)), t}, permissions: allPermissions()}
	k.node = &guardedNode{topic: &fakeTopic{name: "t"}}
	k.extendDeadline(k.admin)
	k.least = make(map[int16]int16)
	for _, a := range ask[*kmsg.ApiVersionsResponse](k.admin, kmsg.NewPtrApiVersionsRequest()).ApiKeys {
		k.least[a.ApiKey] = a.MinVersion
	}
	k.makeTopic()
	for i, right := range k.permissions {
		user := fmt.Sprintf("u%d", i)
		if right != "" {
			k.allow(user, right)
			k.awaitRules(user, 1)
		}
		k.users = append(k.users, k.authenticateAs(user))
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("the last request was", k.asked)
		}
	})
	return k
}

// extendDeadline gives a connection a longer deadline than in other tests.
func (k *externalKafka) extendDeadline(c *testClient) {
	require.NoError(k.t, c.SetDeadline(time.Now().Add(5*time.Minute)))
}

func (k *externalKafka) authenticateAs(user string) *testClient {
	c := &testClient{kafkatest.Dial(k.t, os.Getenv(kafkaLoginEnv)), k.t}
	k.extendDeadline(c)
	choice := kmsg.NewPtrSASLHandshakeRequest()
	choice.Version, choice.Mechanism = 1, "PLAIN"
	require.Zero(k.t, ask[*kmsg.SASLHandshakeResponse](c, choice).ErrorCode)
	proof := kmsg.NewPtrSASLAuthenticateRequest()
	proof.SASLAuthBytes = []byte("\x00" + user + "\x00" + user)
	require.Zero(k.t, ask[*kmsg.SASLAuthenticateResponse](c, proof).ErrorCode, user)
	return c
}

// allow grants a user a permission, which is in effect once awaitRules has seen it.
func (k *externalKafka) allow(user, right string) {
	r := parsePermission(k.t, right)
	a := kmsg.NewCreateACLsRequestCreation()
	a.ResourceType, a.ResourcePatternType, a.ResourceName = r.Type, r.Pattern, r.Name
	a.Principal, a.Host, a.Operation, a.PermissionType = access.Principal(user), r.Host, r.Operation, kmsg.ACLPermissionTypeAllow
	req := kmsg.NewPtrCreateACLsRequest()
	req.Version, req.Creations = 3, []kmsg.CreateACLsRequestCreation{a}
	require.Zero(k.t, ask[*kmsg.CreateACLsResponse](k.admin, req).Results[0].ErrorCode, right)
}

// revoke removes a permission from all users.
func (k *externalKafka) revoke(right string) {
	r := parsePermission(k.t, right)
	f := kmsg.NewDeleteACLsRequestFilter()
	f.ResourceType, f.ResourcePatternType, f.ResourceName = r.Type, r.Pattern, &r.Name
	f.Principal, f.Operation, f.PermissionType = new(access.Principal("*")), r.Operation, kmsg.ACLPermissionTypeAllow
	req := kmsg.NewPtrDeleteACLsRequest()
	req.Version, req.Filters = 3, []kmsg.DeleteACLsRequestFilter{f}
	require.Zero(k.t, ask[*kmsg.DeleteACLsResponse](k.admin, req).Results[0].ErrorCode, right)
}

// awaitRules waits until a user has ACLs on n resources.
func (k *externalKafka) awaitRules(user string, n int) {
	req := describeAll(3)
	req.Principal = new(access.Principal(user))
	k.await(func() bool { return len(ask[*kmsg.DescribeACLsResponse](k.admin, req).Resources) == n })
}

// await polls for a change that the broker applies shortly after acknowledging it.
func (k *externalKafka) await(cond func() bool) {
	k.t.Helper()
	for end := time.Now().Add(20 * time.Second); !cond(); time.Sleep(5 * time.Millisecond) {
		require.True(k.t, time.Now().Before(end), "timed out")
	}
}

// makeTopic creates topic t if it does not exist.
func (k *externalKafka) makeTopic() {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = 5, 10_000
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: 1}}
	ask[*kmsg.CreateTopicsResponse](k.admin, req)
	k.await(func() bool {
		known := metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("t")}})
		known.AllowAutoTopicCreation = false
		t := ask[*kmsg.MetadataResponse](k.admin, known).Topics[0]
		k.node.topic.id = t.TopicID
		return t.ErrorCode == 0
	})
}

// removeNew deletes the topic "new", which a request may have created.
func (k *externalKafka) removeNew() {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version, req.TimeoutMillis, req.TopicNames = 5, 10_000, []string{"new"}
	k.await(func() bool { return ask[*kmsg.DeleteTopicsResponse](k.admin, req).Topics[0].ErrorCode == 0 })
	k.await(func() bool {
		known := metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("new")}})
		known.AllowAutoTopicCreation = false
		return ask[*kmsg.MetadataResponse](k.admin, known).Topics[0].ErrorCode != 0
	})
}

// join adds a member to group g and commits an offset, so that neither the group nor the offset can
// be deleted.
func (k *externalKafka) join() {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.RebalanceTimeoutMillis = 1, "g", "member", 60_000
	req.SubscribedTopicNames, req.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	find := kmsg.NewPtrFindCoordinatorRequest() // the first lookup creates the coordinator
	find.Version, find.CoordinatorKeys = 4, []string{"g"}
	transactions := *find
	transactions.CoordinatorType, transactions.CoordinatorKeys = 1, []string{"x"}
	var joined *kmsg.ConsumerGroupHeartbeatResponse
	k.await(func() bool {
		known := ask[*kmsg.FindCoordinatorResponse](k.admin, &transactions).Coordinators[0].ErrorCode == 0
		ask[*kmsg.FindCoordinatorResponse](k.admin, find)
		joined = ask[*kmsg.ConsumerGroupHeartbeatResponse](k.admin, req)
		return known && joined.ErrorCode == 0
	})
	commit := commitRequest(k.node, 9).(*kmsg.OffsetCommitRequest)
	commit.MemberID, commit.Generation = "member", joined.MemberEpoch
	require.Zero(k.t, ask[*kmsg.OffsetCommitResponse](k.admin, commit).Topics[0].Partitions[0].ErrorCode)
}

// askAsEach sends a request as each of the users.
func (k *externalKafka) askAsEach(key kmsg.Key, least int16, one *guarded) {
	for i, right := range k.permissions {
		req := one.req(k.node)
		req.SetVersion(max(req.GetVersion(), least))
		if p, ok := req.(*kmsg.ProduceRequest); ok { // Kafka validates the batch before authorization
			p.Topics[0].Partitions[0].Records = testBatch(k.t, 1, 10)
		}
		about := fmt.Sprintf("%s %s with %q", key.Name(), one.name, right)
		k.asked = about
		resp := k.users[i].RoundTrip(req)
		assert.Equal(k.t, kafkaDifferences[about], one.wrong(k.t, right, resp), "%s: %+v", about, resp)
		switch {
		case !one.enough(right):
		case key == kmsg.DeleteTopics:
			k.makeTopic()
		case strings.HasPrefix(one.permissions, "create on topic:new"):
			k.removeNew()
		}
	}
}
