package kafka

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// guardedNode is a node whose listener has an access.Policy. Its backend accepts and records every
// operation, so tests can check that a denied request has no effect.
type guardedNode struct {
	*fakeNode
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

func (n *guardedNode) Membership() kafkatype.Membership {
	return guardedMembers{n.fakeNode.Membership(), n}
}

type guardedMembers struct {
	kafkatype.Membership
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

func (n *guardedNode) Append(ctx context.Context, appends []*kafkatype.Append, timeout time.Duration, hooks storetype.AppendHooks) error {
	n.do("append")
	return n.fakeNode.Append(ctx, appends, timeout, hooks)
}

func (n *guardedNode) UseTopic(_ context.Context, name string, create bool) (Topic, error) {
	if create {
		n.do("make %s by itself", name)
	}
	return nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "there is none")
}

func (n *guardedNode) CreateTopic(_ context.Context, t NewTopic, _ bool) (CreatedTopic, error) {
	n.do("create %s", t.Name)
	return CreatedTopic{Partitions: 1, ReplicationFactor: 1, Configs: n.Topic("t").Configs()}, nil
}

func (n *guardedNode) DeleteTopic(context.Context, Topic, bool) error {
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

func (n *guardedNode) ElectLeaders(context.Context, kafkatype.ElectionType, []kafkatype.TopicPartition, time.Duration) ([]kafkatype.PartitionResult, error) {
	n.do("elect")
	return nil, nil
}

func (n *guardedNode) AlterReassignments(_ context.Context, list []kafkatype.Reassignment, _ kafkatype.ReassignOptions) ([]error, error) {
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

// storeRules replaces all stored ACLs.
func (n *guardedNode) storeRules(t testing.TB, rules []access.Rule) {
	all := access.Filter{Type: kmsg.ACLResourceTypeAny, Pattern: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny}
	require.NoError(t, n.Book().DeleteRules(t.Context(), []access.Filter{all})[0].Err)
	for _, err := range n.Book().AddRules(t.Context(), rules) {
		require.NoError(t, err)
	}
}
