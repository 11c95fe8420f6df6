package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/store"
)

// guardedNode is a node whose listener has an access.Policy. Its backend accepts and records every
// operation, so tests can check that a denied request has no effect.
type guardedNode struct {
	*fakeNode
	emptyShares
	topic  *fakeTopic
	server *Server
	logged bytes.Buffer // read only while no request is in flight

	mu   sync.Mutex
	done []string
}

// newGuarded serves a one-partition topic "t" and a group "g" to an unauthenticated client.
func newGuarded(t testing.TB, p *access.Policy) *guardedNode {
	fc := newFakeCluster(t, Limits{})
	fc.makesTopics = true
	n := &guardedNode{fakeNode: fc.nodes[0], topic: fc.addTopic(t, "t", 1, 1)}
	p.Anonymous = true
	var err error
	n.server, err = NewServer(n, Options{Access: p, Logger: slog.New(slog.NewTextHandler(&n.logged, nil))})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- n.server.Serve(context.Background(), ln) }()
	t.Cleanup(func() {
		n.server.Close()
		require.NoError(t, <-ended)
	})
	n.addr = ln.Addr().String()
	return n
}

func (n *guardedNode) do(what string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.done = append(n.done, fmt.Sprintf(what, args...))
}

// did returns the operations recorded since the last call.
func (n *guardedNode) did() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	done := n.done
	n.done = nil
	return done
}

func (n *guardedNode) Membership() Membership { return guardedMembers{n.fakeNode.Membership(), n} }

type guardedMembers struct {
	Membership
	n *guardedNode
}

func (m guardedMembers) Remove(context.Context, int32) error {
	m.n.do("remove a node")
	return nil
}

func (m guardedMembers) SetDraining(context.Context, int32, bool) error {
	m.n.do("drain a node")
	return nil
}

func (n *guardedNode) Append(ctx context.Context, appends []*Append, timeout time.Duration, hooks store.AppendHooks) error {
	n.do("append")
	return n.fakeNode.Append(ctx, appends, timeout, hooks)
}

func (n *guardedNode) UseTopic(_ context.Context, name string, create bool) (Topic, error) {
	if create {
		n.do("make %s by itself", name)
	}
	return nil, errorf(UnknownTopicOrPartition, "there is none")
}

func (n *guardedNode) CreateTopic(_ context.Context, t NewTopic, _ bool) (CreatedTopic, error) {
	n.do("create %s", t.Name)
	return CreatedTopic{Partitions: 1, ReplicationFactor: 1, Configs: n.Topic("t").Configs()}, nil
}

func (n *guardedNode) DeleteTopic(context.Context, Topic) error {
	n.do("delete a topic")
	return nil
}

func (n *guardedNode) AddPartitions(context.Context, string, int32, [][]int32, bool) error {
	n.do("add partitions")
	return nil
}

func (n *guardedNode) AlterConfigs(context.Context, kmsg.ConfigResourceType, string, ConfigAlteration) error {
	n.do("alter configs")
	return nil
}

func (n *guardedNode) DeleteRecords(context.Context, Topic, int32, base.Offset) (base.Offset, error) {
	n.do("delete records")
	return 0, nil
}

func (n *guardedNode) NewProducerID(context.Context) (int64, error) {
	n.do("make a producer id")
	return 1, nil
}

func (n *guardedNode) ElectLeaders(context.Context, ElectionType, []TopicPartition, time.Duration) ([]PartitionResult, error) {
	n.do("elect")
	return nil, nil
}

func (n *guardedNode) AlterReassignments(_ context.Context, list []Reassignment, _ ReassignOptions) ([]error, error) {
	n.do("reassign")
	return make([]error, len(list)), nil
}

// ServeGroup treats every group as existing, with one member that consumes topic t and has
// committed offsets for it.
func (n *guardedNode) ServeGroup(_ context.Context, _ Client, req kmsg.Request) kmsg.Response {
	asked := func(what any) {
		if v := reflect.ValueOf(what); v.Kind() != reflect.Slice || v.Len() > 0 {
			n.do("%s %v", kmsg.Key(req.Key()).Name(), what)
		}
	}
	switch req := req.(type) {
	case *kmsg.ListGroupsRequest:
		resp := kmsg.NewPtrListGroupsResponse()
		resp.Groups = []kmsg.ListGroupsResponseGroup{{Group: "g"}}
		return resp
	case *kmsg.DescribeGroupsRequest:
		resp := kmsg.NewPtrDescribeGroupsResponse()
		for _, g := range req.Groups {
			resp.Groups = append(resp.Groups, kmsg.DescribeGroupsResponseGroup{Group: g, State: "Stable"})
		}
		return resp
	case *kmsg.ConsumerGroupDescribeRequest:
		resp := kmsg.NewPtrConsumerGroupDescribeResponse()
		for _, g := range req.Groups {
			m := kmsg.NewConsumerGroupDescribeResponseGroupMember()
			m.Assignment.TopicPartitions = []kmsg.AssignmentTopicPartition{{Topic: "t", Partitions: []int32{0}}}
			resp.Groups = append(resp.Groups, kmsg.ConsumerGroupDescribeResponseGroup{Group: g, State: "Stable", Members: []kmsg.ConsumerGroupDescribeResponseGroupMember{m}})
		}
		return resp
	case *kmsg.OffsetFetchRequest:
		resp := kmsg.NewPtrOffsetFetchResponse()
		for _, g := range req.Groups {
			o := kmsg.NewOffsetFetchResponseGroup()
			o.Group = g.Group
			topics := g.Topics
			if topics == nil {
				topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}}
			}
			for _, t := range topics {
				o.Topics = append(o.Topics, kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: []kmsg.OffsetFetchResponseGroupTopicPartition{{Offset: 7}}})
			}
			resp.Groups = append(resp.Groups, o)
		}
		topics := req.Topics
		if topics == nil && req.Version < offsetsVersionGroups {
			topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		}
		for _, t := range topics {
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: t.Topic, Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Offset: 7}}})
		}
		return resp
	case *kmsg.ShareGroupDescribeRequest:
		resp := kmsg.NewPtrShareGroupDescribeResponse()
		for _, g := range req.GroupIDs {
			resp.Groups = append(resp.Groups, kmsg.ShareGroupDescribeResponseGroup{GroupID: g,
				Members: []kmsg.ShareGroupDescribeResponseGroupMember{{SubscribedTopicNames: []string{"t"}}}})
		}
		return resp
	case *kmsg.DescribeShareGroupOffsetsRequest:
		resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
		for _, g := range req.Groups {
			o := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: g.GroupID}
			if g.Topics == nil || len(g.Topics) > 0 {
				asked(g.Topics)
				o.Topics = []kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "t"}}
			}
			resp.Groups = append(resp.Groups, o)
		}
		return resp
	case *kmsg.DeleteShareGroupOffsetsRequest:
		asked(req.Topics)
	case *kmsg.DeleteGroupsRequest:
		asked(req.Groups)
	case *kmsg.OffsetCommitRequest:
		asked(req.Topics)
	case *kmsg.OffsetDeleteRequest:
		asked(req.Topics)
	default:
		asked("")
	}
	return req.ResponseKind()
}

// parsePermission parses a permission such as "read on topic:t" into an ACL for all users.
func parsePermission(t testing.TB, text string) access.Rule {
	op, resource, _ := strings.Cut(text, " on ")
	r := access.Rule{User: access.AnyUser, Host: access.AnyHost}
	var err error
	r.Operation, err = access.ParseOperation(op)
	require.NoError(t, err)
	r.Resource, err = access.ParseResource(resource)
	require.NoError(t, err)
	return r
}

// allowEach builds a Policy.Allow from a per-action predicate.
func allowEach(allow func(a access.Action) bool) func(context.Context, access.Identity, string, []access.Action) []bool {
	return func(_ context.Context, _ access.Identity, _ string, actions []access.Action) []bool {
		all := make([]bool, len(actions))
		for i, a := range actions {
			all[i] = allow(a)
		}
		return all
	}
}

// guarded is a request and the permissions that it requires.
type guarded struct {
	name string // distinguishes several cases of one API
	req  func(n *guardedNode) kmsg.Request
	// with lists permissions that are required in addition.
	with string
	// Any one of permissions suffices, together with those in with. If empty,
	// none is needed.
	permissions string
	// code is the error code without permission. None means that unauthorized resources are
	// filtered out.
	code Code
}

// enough reports whether a permission suffices, together with those in with.
func (g *guarded) enough(right string) bool {
	return g.permissions == "" || slices.Contains(strings.Split(g.permissions, ", "), right)
}

// wrong describes how the response to a client with a permission, plus those in with, differs from
// the expectation. It returns "" if it matches.
func (g *guarded) wrong(t testing.TB, right string, resp kmsg.Response) string {
	codes := authzErrorCodes(resp)
	first, _, _ := strings.Cut(g.permissions, ", ")
	switch {
	case g.enough(right) && len(codes) > 0:
		return fmt.Sprintf("is refused: %v", codes)
	case g.enough(right) && g.code == None && g.permissions != "" && !reveals(t, resp, first):
		return "is not told"
	case g.enough(right):
	case g.code == None && (len(codes) > 0 || reveals(t, resp, first)):
		return fmt.Sprintf("is told, or refused: %v", codes)
	case g.code != None && (len(codes) == 0 || slices.ContainsFunc(codes, func(c Code) bool { return c != g.code })):
		return fmt.Sprintf("gets %v, want %d", codes, g.code)
	}
	return ""
}

// guardedAPIs holds the test requests of each API.
var guardedAPIs = map[kmsg.Key][]guarded{
	kmsg.ApiVersions:      {{req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrApiVersionsRequest() }}},
	kmsg.SASLHandshake:    nil, // authentication, not authorization
	kmsg.SASLAuthenticate: nil,
	kmsg.DescribeUserSCRAMCredentials: {{permissions: describesCluster, code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
		req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "u"}} // without a user, Apache Kafka 4.3.1 never responds to an unauthorized client
		return req
	}}},
	kmsg.AlterUserSCRAMCredentials: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{Name: "u", Mechanism: 1, Iterations: 4096, Salt: []byte("salt"), SaltedPassword: []byte("salted")}}
		return req
	}}},
	kmsg.DescribeCluster: {{req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeClusterRequest() }}},
	kmsg.Produce: {
		{name: "by name", permissions: "write on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return produceRequest(12, n.topic, 0, emptyBatch) }},
		{name: "by id", permissions: "write on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return produceRequest(13, n.topic, 0, emptyBatch) }},
	},
	kmsg.Fetch: {
		{name: "by name", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return fetchRequest(12, n.topic, 0) }},
		{name: "by id", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return fetchRequest(13, n.topic, 0) }},
	},
	kmsg.ListOffsets: {{permissions: describesT, code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return listRequest(1, offsetLatest, n.topic, 0) }}},
	kmsg.Metadata: {
		{name: "all", permissions: describesT, req: func(*guardedNode) kmsg.Request { return metadataOf(nil) }},
		{name: "by name", permissions: describesT, code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("t")}}) }},
		{name: "by id", permissions: describesT, code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request {
			return metadataOf([]kmsg.MetadataRequestTopic{{TopicID: n.topic.id}})
		}},
		{name: "making it", with: "describe on topic:new", permissions: "create on topic:new, create on cluster", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			return metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("new")}})
		}},
	},
	kmsg.DescribeTopicPartitions: {
		{name: "all", permissions: describesT, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeTopicPartitionsRequest() }},
		{name: "by name", permissions: describesT, code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrDescribeTopicPartitionsRequest()
			req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "t"}}
			return req
		}},
	},
	kmsg.OffsetForLeaderEpoch: {{permissions: describesT, code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrOffsetForLeaderEpochRequest()
		req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}}}}
		return req
	}}},
	kmsg.DescribeProducers: {{permissions: "read on topic:t", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		return req
	}}},
	kmsg.CreateTopics: {{permissions: "create on topic:new, create on cluster", code: TopicAuthorizationFailed, with: "describe-configs on topic:new", req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}
		return req
	}}},
	kmsg.DeleteTopics: {
		{name: "by name", permissions: "delete on topic:t, delete on cluster", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrDeleteTopicsRequest()
			req.Version, req.TopicNames = 5, []string{"t"}
			return req
		}},
		{name: "by id", permissions: "delete on topic:t, delete on cluster", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request {
			req := kmsg.NewPtrDeleteTopicsRequest()
			req.Version, req.Topics = 6, []kmsg.DeleteTopicsRequestTopic{{TopicID: n.topic.id}}
			return req
		}},
	},
	kmsg.DeleteRecords: {{permissions: "delete on topic:t", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}
		return req
	}}},
	kmsg.CreatePartitions: {{permissions: "alter on topic:t", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2}}
		return req
	}}},
	kmsg.InitProducerID: {{permissions: "idempotent-write on cluster, write on topic:t, write on topic:new", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrInitProducerIDRequest() }}},

	kmsg.FindCoordinator: {
		{name: "one", permissions: describesG, code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.Version, req.CoordinatorKey = 3, "g"
			return req
		}},
		{name: "several", permissions: describesG, code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.Version, req.CoordinatorKeys = 4, []string{"g"}
			return req
		}},
	},
	kmsg.DescribeGroups: {{permissions: describesG, code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups = []string{"g"}
		return req
	}}},
	kmsg.ConsumerGroupDescribe: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: describeConsumerGroup},
		{name: "its topics", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: describeConsumerGroup},
	},
	kmsg.JoinGroup: {{permissions: "read on group:g", code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrJoinGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.SyncGroup: {{permissions: "read on group:g", code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrSyncGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.Heartbeat: {{permissions: "read on group:g", code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.LeaveGroup: {{permissions: "read on group:g", code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.ConsumerGroupHeartbeat: {
		{name: "the group", with: "describe on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: heartbeat},
		{name: "its topics", with: "read on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: heartbeat},
	},
	kmsg.ShareGroupHeartbeat: {
		{name: "the group", with: "describe on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: shareHeartbeat},
		{name: "its topics", with: "read on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: shareHeartbeat},
	},
	kmsg.ShareGroupDescribe: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: describeShareGroup},
		{name: "its topics", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: describeShareGroup},
	},
	kmsg.ShareFetch: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: shareFetchRequest},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: shareFetchRequest},
	},
	kmsg.ShareAcknowledge: { // the topic needs a session; see TestShareAcknowledgeNeedsReadOnTopic
		{with: "read on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: shareAcknowledgeRequest},
	},
	kmsg.DescribeShareGroupOffsets: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: describeShareOffsets},
		{name: "the topic", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: describeShareOffsets},
		{name: "all", with: "describe on group:g", permissions: describesT, req: func(*guardedNode) kmsg.Request {
			return &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}}
		}},
	},
	kmsg.AlterShareGroupOffsets: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: alterShareOffsets},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: alterShareOffsets},
	},
	kmsg.DeleteShareGroupOffsets: {
		{name: "the group", with: "read on topic:t", permissions: "delete on group:g", code: GroupAuthorizationFailed, req: deleteShareOffsets},
		{name: "the topic", with: "delete on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: deleteShareOffsets},
	},
	kmsg.OffsetCommit: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 9) }},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 9) }},
		{name: "the topic by id", with: "read on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 10) }},
	},
	kmsg.OffsetFetch: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 9) }},
		{name: "the group before groups", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 7) }},
		{name: "the group at first", with: "describe on topic:t", permissions: describesG, code: GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 1) }},
		{name: "the topic", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 9) }},
		{name: "the topic by id", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 10) }},
		{name: "the topic before groups", with: "describe on group:g", permissions: describesT, code: TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 7) }},
		{name: "all", with: "describe on group:g", permissions: describesT, req: func(n *guardedNode) kmsg.Request {
			req := offsetsRequest(n, 9)
			req.Groups[0].Topics = nil
			return req
		}},
		{name: "all before groups", with: "describe on group:g", permissions: describesT, req: func(n *guardedNode) kmsg.Request {
			req := offsetsRequest(n, 7)
			req.Topics = nil
			return req
		}},
	},
	kmsg.OffsetDelete: {
		{name: "the group", with: "read on topic:t", permissions: "delete on group:g", code: GroupAuthorizationFailed, req: deleteOffsets},
		{name: "the topic", with: "delete on group:g", permissions: "read on topic:t", code: TopicAuthorizationFailed, req: deleteOffsets},
	},
	kmsg.DeleteGroups: {{permissions: "delete on group:g", code: GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Groups = []string{"g"}
		return req
	}}},
	kmsg.ListGroups: {{permissions: describesG + ", " + describesCluster, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrListGroupsRequest() }}},

	kmsg.DescribeConfigs: {
		{name: "topic", permissions: "describe-configs on topic:t, alter-configs on topic:t", code: TopicAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeTopic, "t")},
		{name: "group", permissions: "describe-configs on group:g, alter-configs on group:g", code: GroupAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeGroupConfig, "g")},
		{name: "node", permissions: "describe-configs on cluster, alter-configs on cluster", code: ClusterAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeBroker, "1")},
	},
	kmsg.AlterConfigs: {{permissions: "alter-configs on topic:t", code: TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}
		return req
	}}},
	kmsg.IncrementalAlterConfigs: {
		{name: "topic", permissions: "alter-configs on topic:t", code: TopicAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeTopic, "t", "retention.ms", "1")},
		{name: "group", permissions: "alter-configs on group:g", code: GroupAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeGroupConfig, "g", "consumer.session.timeout.ms", "1")},
		{name: "node", permissions: "alter-configs on cluster", code: ClusterAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeBroker, "1", "leader.replication.throttled.rate", "1")},
		{name: "node's replicas", with: "alter-configs on cluster", permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeBroker, "1", properties.Draining, "true")},
	},
	kmsg.ListConfigResources: {{permissions: "describe-configs on cluster, alter-configs on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version = 1
		return req
	}}},
	kmsg.DescribeLogDirs: {{permissions: describesCluster, code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Version = 4
		return req
	}}},
	kmsg.ListPartitionReassignments: {{permissions: describesCluster, code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrListPartitionReassignmentsRequest() }}},
	kmsg.DescribeACLs:               {{permissions: describesCluster, code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return describeAll(3) }}},
	kmsg.CreateACLs: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations = []kmsg.CreateACLsRequestCreation{{ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "other", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:x", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow}}
		return req
	}}},
	kmsg.DeleteACLs: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteACLsRequest()
		req.Filters = []kmsg.DeleteACLsRequestFilter{{ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: new("other"), ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}}
		return req
	}}},
	kmsg.ElectLeaders: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrElectLeadersRequest()
		req.Version = 2
		return req
	}}},
	kmsg.AlterPartitionAssignments: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t", Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{1}}}}}
		return req
	}}},
	kmsg.DescribeClientQuotas: {{permissions: "describe-configs on cluster, alter-configs on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeClientQuotasRequest() }}},
	kmsg.AlterClientQuotas: {{permissions: "alter-configs on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterClientQuotasRequest()
		req.Entries = make([]kmsg.AlterClientQuotasRequestEntry, 1)
		return req
	}}},
	kmsg.UnregisterBroker: {{permissions: "alter on cluster", code: ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrUnregisterBrokerRequest() }}},
}

// The permissions that imply Describe on a topic, a group and the cluster.
const (
	describesT       = "describe on topic:t, read on topic:t, write on topic:t, delete on topic:t, alter on topic:t"
	describesG       = "describe on group:g, read on group:g, write on group:g, delete on group:g, alter on group:g"
	describesCluster = "describe on cluster, read on cluster, write on cluster, delete on cluster, alter on cluster"
)

// emptyBatch is an invalid batch, for which an authorized producer gets a validation error.
var emptyBatch = make([]byte, 61)

func metadataOf(topics []kmsg.MetadataRequestTopic) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.Topics, req.AllowAutoTopicCreation = 12, topics, true
	return req
}

func describeConsumerGroup(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{"g"}
	return req
}

func heartbeat(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.SubscribedTopicNames = "g", []string{"t"}
	return req
}

func shareHeartbeat(*guardedNode) kmsg.Request {
	return &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", SubscribedTopicNames: []string{"t"}}
}

func describeShareGroup(*guardedNode) kmsg.Request {
	return &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"g"}}
}

func describeShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
		{GroupID: "g", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}}}}}
}

func alterShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: "t", Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)}}}
}

func deleteShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "t"}}}
}

func commitRequest(n *guardedNode, version int16) kmsg.Request {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = version, "g"
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", TopicID: n.topic.id, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}}
	return req
}

func offsetsRequest(n *guardedNode, version int16) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = version, "g"
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", TopicID: n.topic.id, Partitions: []int32{0}}}}}
	return req
}

func deleteOffsets(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group, req.Topics = "g", []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1)}}
	return req
}

func configsOf(kind kmsg.ConfigResourceType, name string) func(*guardedNode) kmsg.Request {
	return func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name}}
		return req
	}
}

func alterConfig(kind kmsg.ConfigResourceType, name, property, value string) func(*guardedNode) kmsg.Request {
	return func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kind, name
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: property, Value: &value}}
		req.Resources = append(req.Resources, r)
		return req
	}
}

// authzErrorCodes returns the authorization error codes in a response.
func authzErrorCodes(resp kmsg.Response) (codes []Code) {
	var look func(v reflect.Value)
	look = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Struct:
			for i := range v.NumField() {
				if code := v.Field(i); v.Type().Field(i).Name == "ErrorCode" && slices.Contains([]Code{29, 30, 31, 53}, Code(code.Int())) {
					codes = append(codes, Code(code.Int()))
				}
				look(v.Field(i))
			}
		case reflect.Slice:
			for i := range v.Len() {
				look(v.Index(i))
			}
		}
	}
	look(reflect.ValueOf(resp).Elem())
	return codes
}

// reveals reports whether a response contains a permission's resource: topic t or group g.
func reveals(t testing.TB, resp kmsg.Response, right string) bool {
	text, err := json.Marshal(resp)
	require.NoError(t, err)
	name := right[strings.LastIndex(right, ":")+1:]
	return bytes.Contains(text, []byte(`"`+name+`"`))
}

// allPermissions returns "" (no permission), followed by every permission on the resources in
// guardedAPIs.
func allPermissions() []string {
	permissions := []string{""}
	for op := kmsg.ACLOperationRead; op <= kmsg.ACLOperationIdempotentWrite; op++ {
		for _, resource := range []string{"topic:t", "topic:new", "group:g", "transactional-id:x", "cluster"} {
			permissions = append(permissions, access.OperationText(op)+" on "+resource)
		}
	}
	return permissions
}

// Each API requires exactly the permissions listed in Kafka's documentation. The test sends each
// request with every single permission. An unauthorized client learns nothing and changes nothing.
func TestAuthorizationOfEachAPI(t *testing.T) {
	var now atomic.Pointer[access.Rules]
	program := newGuarded(t, &access.Policy{Allow: func(_ context.Context, who access.Identity, host string, actions []access.Action) (all []bool) {
		for _, a := range actions {
			all = append(all, now.Load().Decide(who.User, host, a).Allowed)
		}
		return all
	}})
	stored := newGuarded(t, &access.Policy{})
	clients := map[*guardedNode]*testClient{program: program.dial(t), stored: stored.dial(t)}
	for i := range apis {
		key := apis[i].Key
		cases, ok := guardedAPIs[key]
		require.True(t, ok, "guardedAPIs lacks %s: which permissions does it require?", key.Name())
		for _, one := range cases {
			about := key.Name() + " " + one.name
			var with []access.Rule
			if one.with != "" {
				for _, right := range strings.Split(one.with, ", ") {
					with = append(with, parsePermission(t, right))
				}
			}
			for _, right := range allPermissions() {
				list := slices.Clone(with)
				if right != "" {
					list = append(list, parsePermission(t, right))
				}
				now.Store(access.NewRules(list))
				stored.storeRules(t, list)
				for n, c := range clients {
					if n == program && key == kmsg.InitProducerID && right == "write on topic:new" {
						continue // the callback is only asked about existing topics
					}
					req := one.req(n)
					req.SetVersion(max(req.GetVersion(), apis[i].Min))
					resp, done := c.RoundTrip(req), n.did()
					require.Empty(t, one.wrong(t, right, resp), "%s with %q: %+v", about, right, resp)
					if !one.enough(right) && one.code != None {
						require.Empty(t, done, "%s with %q", about, right)
					}
				}
			}
		}
	}
}

// storeRules replaces all stored ACLs.
func (n *guardedNode) storeRules(t testing.TB, rules []access.Rule) {
	all := access.Filter{Type: kmsg.ACLResourceTypeAny, Pattern: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny}
	require.NoError(t, n.Book().DeleteRules(t.Context(), []access.Filter{all})[0].Err)
	for _, err := range n.Book().AddRules(t.Context(), rules) {
		require.NoError(t, err)
	}
}

// A client without Describe on a topic cannot learn whether it exists.
func TestAuthorizationHidesTopicExistence(t *testing.T) {
	n := newGuarded(t, &access.Policy{Rules: access.NewRules(nil)})
	c := n.dial(t)
	missing := &guardedNode{fakeNode: n.fakeNode, topic: &fakeTopic{name: "missing", id: n.topic.id}}
	for key, cases := range guardedAPIs {
		for _, one := range cases {
			req := one.req(n)
			req.SetVersion(max(req.GetVersion(), findAPI(int16(key)).Min))
			text, err := json.Marshal(req)
			require.NoError(t, err)
			if one.code != TopicAuthorizationFailed || !bytes.Contains(text, []byte(`"t"`)) {
				continue
			}
			other := one.req(missing)
			other.SetVersion(req.GetVersion())
			require.NoError(t, json.Unmarshal(bytes.ReplaceAll(text, []byte(`"t"`), []byte(`"missing"`)), other))
			there, err := json.Marshal(c.RoundTrip(req))
			require.NoError(t, err)
			not, err := json.Marshal(c.RoundTrip(other))
			require.NoError(t, err)
			clean := strings.NewReplacer(`"missing"`, `"t"`, "topic:missing", "topic:t")
			require.Equal(t, string(there), clean.Replace(string(not)), key.Name())
		}
	}
}
