package coordinators

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// groupErrorOf converts a peer's error code to the coordinator's error.
func groupErrorOf(group string, err error) error {
	var e *peer.Error
	if !errors.As(err, &e) {
		return err
	}
	switch kafkatype.Code(e.Code) {
	case kafkatype.CoordinatorLoadInProgress:
		return errors.Join(coordinator.ErrNotAvailable, err)
	case kafkatype.UnknownTopicOrPartition, kafkatype.UnknownTopicID:
		return errors.Join(coordinator.ErrUnknownTopicOrPartition, err)
	}
	switch known := errortable.Groups.ErrorOf(kafkatype.Code(e.Code)); known {
	case nil:
		return err
	case coordinator.ErrGroupNotFound, coordinator.ErrNonEmptyGroup, coordinator.ErrGroupMaxSize, coordinator.ErrUnsupportedAssignor, coordinator.ErrInvalidRegex, coordinator.ErrInconsistentProtocol:
		return &coordinator.GroupError{Group: group, Detail: e.Message, Err: known}
	case coordinator.ErrUnknownMember, coordinator.ErrFencedMemberEpoch, coordinator.ErrStaleMemberEpoch, coordinator.ErrFencedInstance, coordinator.ErrUnreleasedInstance:
		return &coordinator.MemberError{Group: group, Epoch: -1, Current: -1, Err: known}
	default:
		return errors.Join(known, err)
	}
}

func (g *Groups) heartbeatAt(ctx context.Context, node base.NodeID, req *coordinator.HeartbeatRequest) (resp coordinator.HeartbeatResponse, err error) {
	k := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	k.Group, k.MemberID, k.MemberEpoch = req.Group, req.Member, req.Epoch
	k.InstanceID, k.RackID, k.ServerAssignor = wire.Nullable(req.InstanceID), wire.Nullable(req.Rack), wire.Nullable(req.Assignor)
	k.RebalanceTimeoutMillis = -1
	if req.RebalanceTimeout > 0 {
		k.RebalanceTimeoutMillis = int32(req.RebalanceTimeout.Milliseconds())
	}
	wire.SetSessionTimeout(k, req.SessionTimeout)
	k.SubscribedTopicNames, k.SubscribedTopicRegex = req.Topics, req.TopicRegex
	if req.Owned != nil || req.Epoch == coordinator.JoinEpoch {
		k.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range req.Owned {
			k.Topics = append(k.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: g.name(t.Topic, t.ID, 0).TopicID, Partitions: t.Partitions})
		}
	}
	a, err := g.core.Peers.ConsumerGroupHeartbeat(ctx, node, k)
	if err != nil {
		return resp, err
	}
	resp = coordinator.HeartbeatResponse{Member: req.Member, Epoch: a.MemberEpoch, HeartbeatInterval: time.Duration(a.HeartbeatIntervalMillis) * time.Millisecond}
	if a.MemberID != nil {
		resp.Member = *a.MemberID
	}
	if a.Assignment != nil {
		resp.Assignment = &coordinator.Assignment{}
		for _, t := range a.Assignment.Topics {
			resp.Assignment.Topics = append(resp.Assignment.Topics, coordinator.TopicPartitions{
				Topic: g.topicName(t.TopicID), ID: t.TopicID, Partitions: t.Partitions})
		}
	}
	return resp, nil
}

// topicName returns a topic's name, or "" if it was deleted.
func (g *Groups) topicName(id [16]byte) string {
	if t := g.core.TopicByID(id); t != nil {
		return t.Name
	}
	return ""
}

// name identifies a partition for a peer, with the topic id if known.
func (g *Groups) name(topic string, id coordinator.TopicID, partition int32) peer.PartitionRef {
	if id == (coordinator.TopicID{}) {
		if t := g.core.Topic(topic); t != nil {
			id = coordinator.TopicID(t.ID)
		}
	}
	return peer.PartitionRef{Topic: topic, TopicID: id, Partition: partition}
}

// listAt returns the groups that a node coordinates and the partitions that they come from. of is
// nil if the node does not report partitions.
func (l *groupLister) listAt(ctx context.Context, node base.NodeID) (list []coordinator.GroupListing, of []int32, err error) {
	if node == l.g.core.Self {
		return l.coord.ListCoordinated(ctx, l.filter)
	}
	var states, types []string
	for _, s := range l.filter.States {
		states = append(states, string(s))
	}
	for _, p := range l.filter.Protocols {
		types = append(types, string(p))
	}
	got, of, err := l.g.core.Peers.ListGroups(ctx, node, states, types)
	if err != nil {
		return nil, nil, groupErrorOf("", err)
	}
	for _, o := range got {
		list = append(list, coordinator.GroupListing{Group: o.Group, State: coordinator.State(o.GroupState),
			Protocol: coordinator.Protocol(o.GroupType), ProtocolType: o.ProtocolType})
	}
	return list, of, nil
}

// describeAt describes a group through another node. The response lacks the group's partition.
func (g *Groups) describeAt(ctx context.Context, node base.NodeID, group string) (d coordinator.GroupDescription, err error) {
	k, err := g.core.Peers.ConsumerGroupDescribe(ctx, node, group)
	if err := groupErrorOf(group, err); errors.Is(err, coordinator.ErrGroupNotFound) {
		return g.describeClassicAt(ctx, node, group)
	} else if err != nil {
		return d, err
	}
	d = coordinator.GroupDescription{Group: group, State: coordinator.State(k.State), Protocol: coordinator.ProtocolConsumer,
		ProtocolType: "consumer", Epoch: k.Epoch, AssignmentEpoch: k.AssignmentEpoch, Assignor: k.AssignorName}
	for _, m := range k.Members {
		md := coordinator.MemberDescription{Member: m.MemberID, InstanceID: wire.String(m.InstanceID), Rack: wire.String(m.RackID),
			ClientID: m.ClientID, ClientHost: m.ClientHost, Epoch: m.MemberEpoch, Topics: m.SubscribedTopics}
		for _, t := range m.Assignment.TopicPartitions {
			md.Assigned = append(md.Assigned, coordinator.TopicPartitions{Topic: t.Topic, ID: t.TopicID, Partitions: t.Partitions})
		}
		for _, t := range m.TargetAssignment.TopicPartitions {
			md.Target = append(md.Target, coordinator.TopicPartitions{Topic: t.Topic, ID: t.TopicID, Partitions: t.Partitions})
		}
		d.Members = append(d.Members, md)
	}
	return d, nil
}

func (g *Groups) describeClassicAt(ctx context.Context, node base.NodeID, group string) (d coordinator.GroupDescription, err error) {
	k, err := g.core.Peers.DescribeGroup(ctx, node, group)
	if err != nil {
		return d, err
	}
	if coordinator.State(k.State) == coordinator.StateDead {
		return d, &coordinator.GroupError{Group: group, State: coordinator.StateDead, Err: coordinator.ErrGroupNotFound}
	}
	d = coordinator.GroupDescription{Group: group, State: coordinator.State(k.State), Protocol: coordinator.ProtocolClassic,
		ProtocolType: k.ProtocolType, Assignor: k.Protocol}
	for _, m := range k.Members {
		d.Members = append(d.Members, coordinator.MemberDescription{Member: m.MemberID, InstanceID: wire.String(m.InstanceID),
			ClientID: m.ClientID, ClientHost: m.ClientHost, Metadata: m.ProtocolMetadata, Assignment: m.MemberAssignment})
	}
	d.ReadClassic(g.core.Host.GroupTopics())
	return d, nil
}
