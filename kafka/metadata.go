package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/wire"
)

// noOperations means that the authorized operations are omitted.
const noOperations int32 = -1 << 31

// All operations of each resource type, as bit sets of Kafka's AclOperation (KIP-430). Kafka
// without an authorizer returns the same values, and clients that check permissions up front rely
// on them.
const (
	clusterOperations int32 = 8096 // Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe
	topicOperations   int32 = 3576 // Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs
	groupOperations   int32 = 3400 // Read, Describe, Delete, DescribeConfigs, AlterConfigs
)

// metadata describes the requested topics, or all topics. It creates missing topics if both the Log
// and the client allow it.
func metadata(ctx context.Context, c *conn, req *kmsg.MetadataRequest) kmsg.Response {
	b := c.server.backend
	b.SettleLeaders(ctx)
	resp := kmsg.NewPtrMetadataResponse()
	cluster := b.Cluster()
	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		broker := kmsg.NewMetadataResponseBroker()
		broker.NodeID, broker.Rack = n.ID, rackOf(n)
		broker.Host, broker.Port = c.endpoint(n)
		resp.Brokers = append(resp.Brokers, broker)
	}
	if len(cluster.Unlisted) > 0 {
		defer hideLeaders(resp, cluster.Unlisted, req.Version)
	}
	resp.ClusterID, resp.ControllerID = &cluster.ID, cluster.Controller
	resp.AuthorizedOperations = c.authorizedClusterOperations(ctx, req.IncludeClusterAuthorizedOperations)
	if req.IncludeTopicAuthorizedOperations {
		defer func() {
			for i := range resp.Topics {
				name := ""
				if resp.Topics[i].Topic != nil {
					name = *resp.Topics[i].Topic
				}
				resp.Topics[i].AuthorizedOperations = c.operations(ctx, true, topicOperations, kmsg.ACLResourceTypeTopic, name)
			}
		}()
	}

	if req.Topics == nil || (req.Version == 0 && len(req.Topics) == 0) {
		topics := b.Topics()
		all := visible(ctx, c, topics, func(t *Topic) access.Action { return access.OnTopic(kmsg.ACLOperationDescribe, (*t).Name()) })
		for _, t := range all {
			resp.Topics = append(resp.Topics, describeTopic(t))
		}
		if wire.AsksHidden(req) && (c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDescribe)) ||
			c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDescribeConfigs))) {
			wire.SetHidden(resp, countHidden(topics, all))
		}
		return resp
	}
	create := req.AllowAutoTopicCreation || req.Version < 4
	type key struct {
		id   [16]byte
		name string
	}
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(req.Topics), func(i int) string {
		if name := req.Topics[i].Topic; name != nil {
			return *name
		}
		return c.topicName(req.Topics[i].TopicID)
	})
	seen := make(map[key]struct{}, len(req.Topics))
	for i := range req.Topics {
		k := key{id: req.Topics[i].TopicID}
		if name := req.Topics[i].Topic; name != nil {
			k = key{name: *name}
		}
		if !first(seen, k) {
			continue
		}
		resp.Topics = append(resp.Topics, c.findForMetadata(ctx, &req.Topics[i], create, denied.of(i)))
	}
	return resp
}

// countHidden counts the partitions of the topics that are not in shown, which is a subsequence of them.
func countHidden(topics, shown []Topic) (h wire.HiddenPartitions) {
	for _, t := range topics {
		if len(shown) > 0 && shown[0].UniqueID() == t.UniqueID() {
			shown = shown[1:]
			continue
		}
		for _, at := range t.Placements() {
			h.Partitions++
			if len(at.InSync) < len(at.Replicas) {
				h.UnderReplicated++
			}
			if at.Leader == NoNode {
				h.WithoutLeader++
			}
		}
	}
	return h
}

// hideLeaders reports an error for the partitions whose leader the client has no address for.
func hideLeaders(resp *kmsg.MetadataResponse, unlisted []int32, version int16) {
	code := ListenerNotFound
	if version < 6 { // older clients do not know that code
		code = LeaderNotAvailable
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; slices.Contains(unlisted, p.Leader) {
				p.Leader, p.ErrorCode = NoNode, int16(code)
			}
		}
	}
}

// findForMetadata describes one topic. denied is the authorization error for the topic, if any; it
// hides whether the topic exists.
func (c *conn) findForMetadata(ctx context.Context, want *kmsg.MetadataRequestTopic, create bool, denied error) kmsg.MetadataResponseTopic {
	b := c.server.backend
	missing := kmsg.NewMetadataResponseTopic()
	missing.Topic, missing.TopicID = want.Topic, want.TopicID
	missing.AuthorizedOperations = noOperations
	if denied != nil {
		missing.ErrorCode = int16(c.code(denied))
		return missing
	}
	if want.Topic == nil {
		if t := b.TopicByID(want.TopicID); t != nil {
			return describeTopic(t)
		}
		missing.ErrorCode = int16(UnknownTopicID)
		return missing
	}
	t := b.Topic(*want.Topic)
	if t == nil {
		var err error
		if create && b.MakesTopics() {
			err = c.authorizeCreate(ctx, *want.Topic)
		}
		if err == nil {
			t, err = b.UseTopic(ctx, *want.Topic, create)
		}
		if err != nil {
			missing.ErrorCode = int16(c.code(err))
			return missing
		}
	}
	return describeTopic(t)
}

func describeTopic(t Topic) kmsg.MetadataResponseTopic {
	m := kmsg.NewMetadataResponseTopic()
	name := t.Name()
	m.Topic, m.TopicID, m.IsInternal = &name, t.UniqueID(), t.IsInternal()
	m.AuthorizedOperations = noOperations
	placements := t.Placements()
	m.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(placements))
	for i := range m.Partitions {
		at := &placements[i]
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition, p.Leader, p.LeaderEpoch = int32(i), at.Leader, int32(at.Epoch)
		p.Replicas, p.ISR, p.OfflineReplicas = at.Replicas, at.InSync, at.Offline
		if at.Leader == NoNode {
			p.ErrorCode = int16(LeaderNotAvailable) // clients retry soon
		}
		m.Partitions[i] = p
	}
	return m
}

// rackOf returns a node's rack as a nullable string.
func rackOf(n *Node) *string {
	if n.Rack == "" {
		return nil
	}
	return &n.Rack
}
