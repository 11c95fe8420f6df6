package coordapi

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/wire"
)

// Server serves Kafka's group APIs with a group coordinator.
type Server struct {
	// Coordinator returns this node's coordinator, or nil if there are no groups yet and create is
	// false.
	Coordinator func(ctx context.Context, group string, create bool) (*coordinator.Coordinator, error)
	// TopicName returns "" for an unknown id.
	TopicName func(id [16]byte) string
	// CheckGroup validates a group id.
	CheckGroup func(group string) error
	Code       func(error) kafkatype.Code

	// DeadLetters locates a share group's dead letters. After an error only their Topic is used.
	DeadLetters func(ctx context.Context, group string) (wire.DeadLetters, error)
	// Verify checks that a partition of __consumer_offsets is in the producer's open transaction.
	// It returns the offset at which the producer's last transaction ended in that partition, read
	// before the check; see coordinator.Producer. It is called only for TxnOffsetCommit.
	Verify func(ctx context.Context, partition int32, req *kmsg.TxnOffsetCommitRequest) (ended base.Offset, err error)
}

// Serve handles a Kafka group request.
func (b *Server) Serve(ctx context.Context, c kafka.Client, req kmsg.Request) kmsg.Response {
	switch req := req.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return b.heartbeat(ctx, c, req)
	case *kmsg.ConsumerGroupDescribeRequest:
		return b.describeConsumerGroups(ctx, req)
	case *kmsg.JoinGroupRequest:
		return b.joinGroup(ctx, c, req)
	case *kmsg.SyncGroupRequest:
		return b.syncGroup(ctx, req)
	case *kmsg.HeartbeatRequest:
		return b.classicHeartbeat(ctx, req)
	case *kmsg.LeaveGroupRequest:
		return b.leaveGroup(ctx, req)
	case *kmsg.OffsetCommitRequest:
		return b.commitOffsets(ctx, c, req)
	case *kmsg.TxnOffsetCommitRequest:
		return b.commitPendingOffsets(ctx, c, req)
	case *kmsg.OffsetFetchRequest:
		return b.fetchOffsets(ctx, req)
	case *kmsg.OffsetDeleteRequest:
		return b.deleteOffsets(ctx, c, req)
	case *kmsg.ListGroupsRequest:
		return b.listGroups(ctx, req)
	case *kmsg.DescribeGroupsRequest:
		return b.describeGroups(ctx, req)
	case *kmsg.DeleteGroupsRequest:
		return b.deleteGroups(ctx, c, req)
	case *kmsg.ShareGroupHeartbeatRequest:
		return b.shareHeartbeat(ctx, c, req)
	case *kmsg.ShareGroupDescribeRequest:
		return b.describeShareGroups(ctx, req)
	case *kmsg.DescribeShareGroupOffsetsRequest:
		return b.describeShareOffsets(ctx, req)
	case *kmsg.AlterShareGroupOffsetsRequest:
		return b.alterShareOffsets(ctx, c, req)
	case *kmsg.DeleteShareGroupOffsetsRequest:
		return b.deleteShareOffsets(ctx, c, req)
	}
	return req.ResponseKind() // unreachable: the API is not advertised
}

// errorFields returns the error code and message of a response for err.
func (b *Server) errorFields(err error) (code int16, text *string) {
	if err == nil {
		return 0, nil
	}
	s := err.Error()
	return int16(b.Code(err)), &s
}

// distinct removes duplicates from names in place, so that each name gets one response.
func distinct(names []string) []string {
	seen := make(map[string]struct{}, len(names))
	return slices.DeleteFunc(names, func(name string) bool {
		_, again := seen[name]
		seen[name] = struct{}{}
		return again
	})
}

func (b *Server) heartbeat(ctx context.Context, c kafka.Client, req *kmsg.ConsumerGroupHeartbeatRequest) kmsg.Response {
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	co, err := b.Coordinator(ctx, req.Group, true)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = b.errorFields(err)
		return resp
	}
	h := coordinator.HeartbeatRequest{
		Group: req.Group, Member: req.MemberID, Epoch: req.MemberEpoch,
		InstanceID: wire.String(req.InstanceID), Rack: wire.String(req.RackID),
		ClientID: c.ID, ClientHost: c.Host,
		RebalanceTimeout: max(0, time.Duration(req.RebalanceTimeoutMillis)*time.Millisecond),
		SessionTimeout:   wire.SessionTimeout(req),
		Topics:           req.SubscribedTopicNames,
		TopicRegex:       req.SubscribedTopicRegex,
		Assignor:         wire.String(req.ServerAssignor),
		TopicFilter:      c.Sight,
	}
	if req.Topics != nil {
		h.Owned = make([]coordinator.TopicPartitions, 0, len(req.Topics))
		for _, t := range req.Topics {
			h.Owned = append(h.Owned, coordinator.TopicPartitions{ID: t.TopicID, Partitions: t.Partitions})
		}
	}
	r, err := co.Heartbeat(ctx, h)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = b.errorFields(err)
		return resp
	}
	resp.MemberID, resp.MemberEpoch = &r.Member, r.Epoch
	resp.HeartbeatIntervalMillis = int32(r.HeartbeatInterval.Milliseconds())
	if r.Assignment != nil {
		a := kmsg.NewConsumerGroupHeartbeatResponseAssignment()
		for _, t := range r.Assignment.Topics {
			at := kmsg.NewConsumerGroupHeartbeatResponseAssignmentTopic()
			at.TopicID, at.Partitions = t.ID, t.Partitions
			a.Topics = append(a.Topics, at)
		}
		resp.Assignment = &a
	}
	return resp
}

// Member types in ConsumerGroupDescribe.
const (
	memberTypeClassic  = 0
	memberTypeConsumer = 1 // KIP-848
)

// unknownOperations means that authorized operations are not reported.
const unknownOperations = -1 << 31

func (b *Server) describeConsumerGroups(ctx context.Context, req *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	groups := distinct(req.Groups)
	described, errs := b.describeEach(ctx, groups)
	for i, group := range groups {
		o := kmsg.NewConsumerGroupDescribeResponseGroup()
		o.Group, o.AuthorizedOperations = group, unknownOperations
		d, err := described[i], errs[i]
		switch {
		case group == "":
			err = b.CheckGroup(group)
		case err == nil && d.Protocol != coordinator.ProtocolConsumer:
			err = coordinator.UnknownGroup(group) // makes tools fall back to DescribeGroups
		}
		if err != nil {
			o.ErrorCode, o.ErrorMessage = b.errorFields(err)
			resp.Groups = append(resp.Groups, o)
			continue
		}
		o.State, o.Epoch, o.AssignmentEpoch, o.AssignorName = string(d.State), d.Epoch, d.AssignmentEpoch, d.Assignor
		for _, m := range d.Members {
			om := kmsg.NewConsumerGroupDescribeResponseGroupMember()
			om.MemberID, om.InstanceID, om.RackID = m.Member, wire.Nullable(m.InstanceID), wire.Nullable(m.Rack)
			om.MemberEpoch, om.ClientID, om.ClientHost = m.Epoch, m.ClientID, m.ClientHost
			om.SubscribedTopics, om.SubscribedTopicRegex = m.Topics, wire.Nullable(m.TopicRegex)
			om.Assignment, om.TargetAssignment = kmsgAssignment(m.Assigned), kmsgAssignment(m.Target)
			om.MemberType = memberTypeConsumer
			if m.Classic {
				om.MemberType = memberTypeClassic
			}
			o.Members = append(o.Members, om)
		}
		resp.Groups = append(resp.Groups, o)
	}
	return resp
}

func kmsgAssignment(list []coordinator.TopicPartitions) kmsg.Assignment {
	a := kmsg.NewAssignment()
	for _, t := range list {
		tp := kmsg.NewAssignmentTopicPartition()
		tp.TopicID, tp.Topic, tp.Partitions = t.ID, t.Topic, t.Partitions
		a.TopicPartitions = append(a.TopicPartitions, tp)
	}
	return a
}

// describeEach describes groups concurrently, since each read may wait for a quorum.
func (b *Server) describeEach(ctx context.Context, groups []string) ([]coordinator.GroupDescription, []error) {
	described, errs := make([]coordinator.GroupDescription, len(groups)), make([]error, len(groups))
	fanout.Each(len(groups), func(i int) { described[i], errs[i] = b.describeGroup(ctx, groups[i]) })
	return described, errs
}

func (b *Server) describeGroup(ctx context.Context, group string) (coordinator.GroupDescription, error) {
	co, err := b.Coordinator(ctx, group, false)
	if err != nil {
		return coordinator.GroupDescription{}, err
	}
	if co == nil {
		return coordinator.GroupDescription{}, coordinator.UnknownGroup(group)
	}
	return co.DescribeGroup(ctx, group)
}

// describeGroups describes classic groups and groups that only store offsets. As KIP-848 specifies,
// it reports KIP-848 groups as not found, and share groups likewise.
func (b *Server) describeGroups(ctx context.Context, req *kmsg.DescribeGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeGroupsResponse()
	groups := distinct(req.Groups)
	described, errs := b.describeEach(ctx, groups)
	for i, group := range groups {
		o := kmsg.NewDescribeGroupsResponseGroup()
		o.Group, o.State, o.AuthorizedOperations = group, string(coordinator.StateDead), unknownOperations
		d, err := described[i], errs[i]
		if err == nil && (d.Protocol == coordinator.ProtocolConsumer || d.Protocol == coordinator.ProtocolShare) {
			err = coordinator.UnknownGroup(group)
		}
		switch {
		case err == nil:
			o.State, o.ProtocolType, o.Protocol = string(d.State), d.ProtocolType, d.Assignor
			for _, m := range d.Members {
				om := kmsg.NewDescribeGroupsResponseGroupMember()
				om.MemberID, om.InstanceID, om.ClientID, om.ClientHost = m.Member, wire.Nullable(m.InstanceID), m.ClientID, m.ClientHost
				om.ProtocolMetadata, om.MemberAssignment = m.Metadata, m.Assignment
				o.Members = append(o.Members, om)
			}
			if d.Protocol == coordinator.ProtocolNone {
				o.Protocol = "" // the group only stores offsets
			}
		case req.Version < 6 && b.Code(err) == kafkatype.GroupIDNotFound: // reported as state Dead
		default:
			o.ErrorCode, o.ErrorMessage = b.errorFields(err)
		}
		resp.Groups = append(resp.Groups, o)
	}
	return resp
}

func (b *Server) listGroups(ctx context.Context, req *kmsg.ListGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrListGroupsResponse()
	co, err := b.Coordinator(ctx, "all", false)
	if err != nil || co == nil {
		resp.ErrorCode, _ = b.errorFields(err)
		peer.SetListedPartitions(req, resp, nil)
		return resp
	}
	list, of, err := co.ListCoordinated(ctx, coordinator.ListFilter{})
	resp.ErrorCode, _ = b.errorFields(err)
	peer.SetListedPartitions(req, resp, of)
	for _, g := range list {
		o := kmsg.NewListGroupsResponseGroup()
		o.Group, o.GroupState, o.GroupType = g.Group, string(g.State), string(g.Protocol)
		if g.Protocol == coordinator.ProtocolNone {
			o.GroupType = string(coordinator.ProtocolClassic) // as in Kafka
		}
		o.ProtocolType = g.ProtocolType
		if containsFold(req.StatesFilter, o.GroupState) && containsFold(req.TypesFilter, o.GroupType) {
			resp.Groups = append(resp.Groups, o)
		}
	}
	return resp
}

// containsFold reports whether list contains s, ignoring case. An empty list matches everything.
func containsFold(list []string, s string) bool {
	return len(list) == 0 || slices.ContainsFunc(list, func(l string) bool { return strings.EqualFold(l, s) })
}

func (b *Server) deleteGroups(ctx context.Context, c kafka.Client, req *kmsg.DeleteGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	groups := distinct(req.Groups)
	errs := make([]error, len(groups))
	var arrival base.Arrival
	for i, group := range groups {
		// The first group shows whether the request is late. The others then share their writes.
		if i == 1 {
			fanout.Each(len(groups)-1, func(k int) { errs[k+1] = b.deleteGroup(ctx, c, groups[k+1], arrival) })
		}
		err := errs[i]
		if i == 0 || isLate(err) || errors.Is(err, base.ErrUnordered) {
			err = unlessAbandoned(c, func(a base.Arrival) error {
				arrival = a
				return b.deleteGroup(ctx, c, group, a)
			})
		}
		o := kmsg.NewDeleteGroupsResponseGroup()
		o.Group = group
		if errors.Is(err, coordinator.ErrLate) && len(resp.Groups) == 0 {
			return nil
		}
		o.ErrorCode, o.ErrorMessage = b.errorFields(err)
		resp.Groups = append(resp.Groups, o)
	}
	return resp
}

func (b *Server) deleteGroup(ctx context.Context, c kafka.Client, group string, a base.Arrival) error {
	co, err := b.Coordinator(ctx, group, false)
	switch {
	case err != nil:
		return err
	case co == nil:
		return coordinator.UnknownGroup(group)
	}
	return co.DeleteGroup(ctx, group, origin(c, a))
}
