package kafka

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine/kafkatype"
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
	c.lookup.record(req, &cluster)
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
	var batch fanout.Batch
	seen := make(map[key]struct{}, len(req.Topics))
	for i := range req.Topics {
		k := key{id: req.Topics[i].TopicID}
		if name := req.Topics[i].Topic; name != nil {
			k = key{name: *name}
		}
		if !first(seen, k) {
			continue
		}
		found, unknown := c.findForMetadata(&req.Topics[i], denied.of(i))
		at := len(resp.Topics)
		resp.Topics = append(resp.Topics, found)
		if !unknown {
			continue
		}
		var t Topic
		batch.Add(collisionKey(k.name), func() (fanout.Step, error) {
			use := func() (err error) {
				t, err = b.UseTopic(ctx, *req.Topics[i].Topic, create)
				return err
			}
			if !create || !b.MakesTopics() {
				return nil, use()
			}
			return use, c.authorizeCreate(ctx, *req.Topics[i].Topic)
		}, func(err error) {
			if err != nil {
				resp.Topics[at].ErrorCode = int16(c.code(err))
			} else {
				resp.Topics[at] = describeTopic(t)
			}
		})
	}
	batch.Flush()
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
			if at.Leader == kafkatype.NoNode {
				h.WithoutLeader++
			}
		}
	}
	return h
}

// hideLeaders reports an error for the partitions whose leader the client has no address for.
func hideLeaders(resp *kmsg.MetadataResponse, unlisted []int32, version int16) {
	code := kafkatype.ListenerNotFound
	if version < 6 { // older clients do not know that code
		code = kafkatype.LeaderNotAvailable
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; slices.Contains(unlisted, p.Leader) {
				p.Leader, p.ErrorCode = kafkatype.NoNode, int16(code)
			}
		}
	}
}

// findForMetadata describes one topic. denied is the authorization error for the topic, if any; it
// hides whether the topic exists. If the name is unknown, the caller must complete the result.
func (c *conn) findForMetadata(want *kmsg.MetadataRequestTopic, denied error) (_ kmsg.MetadataResponseTopic, unknown bool) {
	missing := kmsg.NewMetadataResponseTopic()
	missing.Topic, missing.TopicID = want.Topic, want.TopicID
	missing.AuthorizedOperations = noOperations
	var t Topic
	switch {
	case denied != nil:
		missing.ErrorCode = int16(c.code(denied))
	case want.Topic == nil:
		t, missing.ErrorCode = c.server.backend.TopicByID(want.TopicID), int16(kafkatype.UnknownTopicID)
	default:
		t, unknown = c.server.backend.Topic(*want.Topic), true
	}
	if t != nil {
		return describeTopic(t), false
	}
	return missing, unknown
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
		if at.Leader == kafkatype.NoNode {
			p.ErrorCode = int16(kafkatype.LeaderNotAvailable) // clients retry soon
		}
		m.Partitions[i] = p
	}
	return m
}

// rackOf returns a node's rack as a nullable string.
func rackOf(n *kafkatype.Node) *string {
	if n.Rack == "" {
		return nil
	}
	return &n.Rack
}

// describedPartitionsMax caps the partitions in a response, regardless of the client's limit
// (max.request.partition.size.limit).
const describedPartitionsMax = 2_000

// describeTopicPartitions describes topics with pagination (KIP-966). The request's cursor marks
// the start of this page, and the response's cursor the start of the next.
func describeTopicPartitions(ctx context.Context, c *conn, req *kmsg.DescribeTopicPartitionsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
	b := c.server.backend
	names := make([]string, 0, len(req.Topics))
	for i := range req.Topics {
		names = append(names, req.Topics[i].Topic)
	}
	all := len(names) == 0
	if all {
		for _, t := range b.Topics() {
			names = append(names, t.Name())
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	from := kmsg.NewDescribeTopicPartitionsRequestCursor()
	if req.Cursor != nil {
		from = *req.Cursor
	}
	at, _ := slices.BinarySearchFunc(names, from.Topic, strings.Compare)
	names = names[at:]
	var denied denials
	if all {
		names = visible(ctx, c, names, func(name *string) access.Action { return access.OnTopic(kmsg.ACLOperationDescribe, *name) })
	} else {
		denied = c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(names), func(i int) string { return names[i] })
	}
	remaining := max(1, min(int(req.ResponsePartitionLimit), describedPartitionsMax))
	for i, name := range names {
		begin := 0
		if name == from.Topic && req.Cursor != nil {
			begin = int(from.Partition)
		}
		t := b.Topic(name)
		if t == nil && all {
			continue // deleted concurrently
		}
		if remaining == 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: int32(begin)}
			return resp
		}
		o := kmsg.NewDescribeTopicPartitionsResponseTopic()
		o.Topic, o.AuthorizedOperations = &name, c.operations(ctx, true, topicOperations, kmsg.ACLResourceTypeTopic, name)
		switch {
		case denied.of(i) != nil:
			o.ErrorCode = int16(kafkatype.TopicAuthorizationFailed)
			remaining--
		case t == nil:
			o.ErrorCode = int16(kafkatype.UnknownTopicOrPartition)
			remaining-- // keeps the response bounded for any number of names
		case begin < 0:
			o.ErrorCode = int16(kafkatype.InvalidRequest)
			remaining--
		default:
			o.TopicID, o.IsInternal = t.UniqueID(), t.IsInternal()
			placements := t.Placements()
			for n := begin; n < len(placements) && remaining > 0; n++ {
				o.Partitions = append(o.Partitions, describedPartition(int32(n), &placements[n]))
				remaining--
			}
			if next := begin + len(o.Partitions); next < len(placements) {
				resp.Topics = append(resp.Topics, o)
				resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: int32(next)}
				return resp
			}
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

func describedPartition(n int32, at *kafkatype.Placement) kmsg.DescribeTopicPartitionsResponseTopicPartition {
	p := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
	p.Partition, p.LeaderID, p.LeaderEpoch = n, at.Leader, int32(at.Epoch)
	p.Replicas, p.ISR, p.OfflineReplicas = at.Replicas, at.InSync, at.Offline
	// Empty rather than null, on which Kafka's Java client fails.
	p.EligibleLeaderReplicas, p.LastKnownELR = []int32{}, []int32{}
	if at.Leader == kafkatype.NoNode {
		p.ErrorCode = int16(kafkatype.LeaderNotAvailable)
	}
	return p
}

// advertised returns this node's advertised address for the client.
func (c *conn) advertised() (host string, port int32) {
	if c.server.host != "" {
		return c.server.host, c.server.port
	}
	if a, ok := c.net.LocalAddr().(*net.TCPAddr); ok {
		return a.IP.String(), int32(a.Port)
	}
	return "localhost", 0
}

// endpoint returns the address at which the client reaches a node.
func (c *conn) endpoint(n *kafkatype.Node) (host string, port int32) {
	if n.Host == "" {
		return c.advertised()
	}
	return n.Host, n.Port
}

// endpoints returns the known nodes among ids, with the addresses at which the client reaches them.
func (c *conn) endpoints(ids map[int32]struct{}) (nodes []kafkatype.Node) {
	if len(ids) == 0 {
		return nil
	}
	cluster := c.server.backend.Cluster()
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		if n := cluster.Node(id); n != nil {
			found := *n
			found.Host, found.Port = c.endpoint(n)
			nodes = append(nodes, found)
		}
	}
	return nodes
}
