package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The handlers in this file are like serveGroup, for the APIs of share groups (KIP-932).

func shareGroupHeartbeat(ctx context.Context, c *conn, req *kmsg.ShareGroupHeartbeatRequest) kmsg.Response {
	if err := c.authorizeShareSubscription(ctx, req.GroupID, req.SubscribedTopicNames); err != nil {
		resp := kmsg.NewPtrShareGroupHeartbeatResponse()
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	return c.server.backend.ServeGroup(ctx, c.client, req)
}

// authorizeShareSubscription is authorizeSubscription, but needs Read on the topics, because subscribing stops
// their retention.
func (c *conn) authorizeShareSubscription(ctx context.Context, group string, topics []string) error {
	if err := c.authorizeSubscription(ctx, group, topics); err != nil || len(topics) == 0 {
		return err
	}
	if err := cmp.Or(c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(topics), func(i int) string { return topics[i] })...); err != nil {
		return err
	}
	return c.authorizeNewQueue(ctx, group)
}

// authorizeNewQueue requires Write on a new queue's default dead letter topic, if that topic already exists. A client
// that may only read could otherwise reject records into a topic that has other readers.
func (c *conn) authorizeNewQueue(ctx context.Context, group string) error {
	if c.server.opts.Access == nil {
		return nil
	}
	topic, err := c.server.backend.AdoptedDeadLetterTopic(ctx, group)
	if err != nil || topic == "" {
		return err
	}
	return c.authorize(ctx, access.OnTopic(kmsg.ACLOperationWrite, topic))
}

func shareGroupDescribe(ctx context.Context, c *conn, req *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	var rejected []kmsg.ShareGroupDescribeResponseGroup
	req.GroupIDs = c.authorizeGroups(ctx, kmsg.ACLOperationDescribe, req.GroupIDs, func(group string, code int16, text *string) {
		rejected = append(rejected, kmsg.ShareGroupDescribeResponseGroup{GroupID: group, ErrorCode: code, ErrorMessage: text, AuthorizedOperations: noOperations})
	})
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.ShareGroupDescribeResponse)
	for i := range resp.Groups {
		g := &resp.Groups[i]
		var topics []string
		for j := range g.Members {
			topics = append(topics, g.Members[j].SubscribedTopicNames...)
			for _, t := range g.Members[j].Assignment.TopicPartitions {
				topics = append(topics, t.Topic)
			}
		}
		if err := c.authorizeMemberTopics(ctx, topics); err != nil {
			*g = kmsg.ShareGroupDescribeResponseGroup{GroupID: g.GroupID}
			g.ErrorCode, g.ErrorMessage = c.describe(err)
		}
		g.AuthorizedOperations = c.operations(ctx, req.IncludeAuthorizedOperations && g.ErrorCode == 0, groupOperations, kmsg.ACLResourceTypeGroup, g.GroupID)
	}
	resp.Groups = append(resp.Groups, rejected...)
	return resp
}

func describeShareGroupOffsets(ctx context.Context, c *conn, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	if message, ok := wire.ShareExport(&req.UnknownTags); ok {
		return exportShares(ctx, c, message)
	}
	if message, err := queueapi.Get[queueapi.Request](&req.UnknownTags); message != nil {
		return operateQueue(ctx, c, message, err)
	}
	seen := make(map[string]struct{}, len(req.Groups))
	groups := slices.DeleteFunc(req.Groups, func(g kmsg.DescribeShareGroupOffsetsRequestGroup) bool { return !first(seen, g.GroupID) })
	denied := c.authorizeEach(ctx, len(groups), func(i int) access.Action { return access.OnGroup(kmsg.ACLOperationDescribe, groups[i].GroupID) })
	req.Groups, _ = split(groups, denied)
	all := make(map[string]bool) // groups whose offsets are requested for all topics
	rejected := make(map[string][]kmsg.DescribeShareGroupOffsetsResponseGroupTopic)
	for i := range req.Groups {
		g := &req.Groups[i]
		all[g.GroupID] = g.Topics == nil
		var not []kmsg.DescribeShareGroupOffsetsRequestGroupTopic
		g.Topics, not = split(g.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(g.Topics), func(i int) string { return g.Topics[i].Topic }))
		for _, t := range not {
			o := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				o.Partitions = append(o.Partitions, kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{Partition: p,
					StartOffset: -1, LeaderEpoch: -1, Lag: -1, ErrorCode: int16(kafkatype.TopicAuthorizationFailed)})
			}
			rejected[g.GroupID] = append(rejected[g.GroupID], o)
		}
	}
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.DescribeShareGroupOffsetsResponse)
	for i := range resp.Groups {
		g := &resp.Groups[i]
		c.authorizeQueue(ctx, g)
		if all[g.GroupID] {
			g.Topics = visible(ctx, c, g.Topics, func(t *kmsg.DescribeShareGroupOffsetsResponseGroupTopic) access.Action {
				return describesTopic(&t.Topic)
			})
		}
		if g.ErrorCode == 0 {
			g.Topics = append(g.Topics, rejected[g.GroupID]...)
		}
	}
	for i := range groups {
		if err := denied.of(i); err != nil {
			o := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: groups[i].GroupID}
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			resp.Groups = append(resp.Groups, o)
		}
	}
	return resp
}

func alterShareGroupOffsets(ctx context.Context, c *conn, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	err := c.authorize(ctx, access.OnGroup(kmsg.ACLOperationRead, req.GroupID))
	if err == nil && len(req.Topics) > 0 {
		err = c.authorizeNewQueue(ctx, req.GroupID)
	}
	if err != nil {
		resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	if wire.AsksQueue(&req.UnknownTags) {
		return c.redrive(ctx, req)
	}
	var not []kmsg.AlterShareGroupOffsetsRequestTopic
	req.Topics, not = split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string { return req.Topics[i].Topic }))
	resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
	if len(req.Topics) > 0 || len(not) == 0 { // a request that is denied as a whole creates no group
		resp, _ = c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.AlterShareGroupOffsetsResponse)
		if resp == nil {
			return nil // late request, as in deleteGroups
		}
	}
	if resp.ErrorCode != 0 {
		return resp
	}
	for _, t := range not {
		o := kmsg.AlterShareGroupOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			o.Partitions = append(o.Partitions, kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: p.Partition, ErrorCode: int16(kafkatype.TopicAuthorizationFailed)})
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

func deleteShareGroupOffsets(ctx context.Context, c *conn, req *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	if err := c.authorize(ctx, access.OnGroup(kmsg.ACLOperationDelete, req.GroupID)); err != nil {
		resp := kmsg.NewPtrDeleteShareGroupOffsetsResponse()
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	var not []kmsg.DeleteShareGroupOffsetsRequestTopic
	req.Topics, not = split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string { return req.Topics[i].Topic }))
	resp, _ := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.DeleteShareGroupOffsetsResponse)
	if resp == nil { // late request, as in deleteGroups
		return nil
	}
	if resp.ErrorCode == 0 {
		for _, t := range not {
			resp.Topics = append(resp.Topics, kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: t.Topic, ErrorCode: int16(kafkatype.TopicAuthorizationFailed)})
		}
	}
	return resp
}
