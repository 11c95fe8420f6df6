package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// serveGroup passes the authorized parts of a request to the group coordinator, and adds errors for
// the denied parts to the response.
func serveGroup(ctx context.Context, c *conn, req kmsg.Request) kmsg.Response {
	switch req := req.(type) {
	case *kmsg.DescribeGroupsRequest:
		return c.describeGroups(ctx, req)
	case *kmsg.ConsumerGroupDescribeRequest:
		return c.describeConsumerGroups(ctx, req)
	}
	if c.server.opts.Access == nil {
		return c.server.backend.ServeGroup(ctx, c.client, req)
	}
	switch req := req.(type) {
	case *kmsg.ListGroupsRequest:
		return c.listGroups(ctx, req)
	case *kmsg.DeleteGroupsRequest:
		return c.deleteGroups(ctx, req)
	case *kmsg.OffsetCommitRequest:
		return c.commitOffsets(ctx, req)
	case *kmsg.TxnOffsetCommitRequest:
		return c.commitInTransaction(ctx, req)
	case *kmsg.OffsetFetchRequest:
		return c.fetchOffsets(ctx, req)
	case *kmsg.OffsetDeleteRequest:
		return c.deleteOffsets(ctx, req)
	}
	if resp := c.authorizeMember(ctx, req); resp != nil {
		return resp
	}
	client := c.client
	if req.Key() == int16(kmsg.ConsumerGroupHeartbeat) {
		client.Sight = c.topicFilter()
	}
	return c.server.backend.ServeGroup(ctx, client, req)
}

// topicFilter returns the filter for the topics that the client may describe, or nil for all
// topics. Policy.Allow may block and cannot be called during partition assignment, so it is
// enforced at fetch time instead.
func (c *conn) topicFilter() *access.Sight {
	p, identity := c.server.opts.Access, c.currentIdentity()
	switch {
	case c.server.isSuperuser(identity):
		return nil
	case p.Allow != nil:
		return &access.Sight{Unknown: true}
	}
	return &access.Sight{Rules: c.server.rules(), User: identity.User, Host: c.client.Host, AllowWithoutRule: p.AllowWithoutRule}
}

// authorizeMember authorizes a group membership request. It returns an error response if the client
// is denied, and nil otherwise.
func (c *conn) authorizeMember(ctx context.Context, req kmsg.Request) kmsg.Response {
	mayRead := func(group string) (code int16, text *string) {
		return c.describe(c.authorize(ctx, access.OnGroup(kmsg.ACLOperationRead, group)))
	}
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		if code, _ := mayRead(req.Group); code != 0 {
			resp := kmsg.NewPtrJoinGroupResponse()
			resp.ErrorCode, resp.Generation, resp.MemberID = code, -1, req.MemberID
			if req.Version < 7 {
				resp.Protocol = new(string) // not nullable in these versions
			}
			return resp
		}
	case *kmsg.SyncGroupRequest:
		if code, _ := mayRead(req.Group); code != 0 {
			resp := kmsg.NewPtrSyncGroupResponse()
			resp.ErrorCode = code
			return resp
		}
	case *kmsg.HeartbeatRequest:
		if code, _ := mayRead(req.Group); code != 0 {
			resp := kmsg.NewPtrHeartbeatResponse()
			resp.ErrorCode = code
			return resp
		}
	case *kmsg.LeaveGroupRequest:
		if code, _ := mayRead(req.Group); code != 0 {
			resp := kmsg.NewPtrLeaveGroupResponse()
			resp.ErrorCode = code
			return resp
		}
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if err := c.authorizeSubscription(ctx, req.Group, req.SubscribedTopicNames); err != nil {
			resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
			resp.ErrorCode, resp.ErrorMessage = c.describe(err)
			return resp
		}
	}
	return nil
}

// authorizeSubscription authorizes a heartbeat, which needs Read on the group and Describe on the
// subscribed topics.
func (c *conn) authorizeSubscription(ctx context.Context, group string, topics []string) error {
	if err := c.authorize(ctx, access.OnGroup(kmsg.ACLOperationRead, group)); err != nil {
		return err
	}
	return cmp.Or(c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(topics), func(i int) string { return topics[i] })...)
}

// split partitions a list into allowed and denied elements.
func split[T any](list []T, d denials) (use, not []T) {
	if d == nil {
		return list, nil
	}
	use = make([]T, 0, len(list)) // not nil, which would mean all topics
	for i := range list {
		if d[i] == nil {
			use = append(use, list[i])
		} else {
			not = append(not, list[i])
		}
	}
	return use, not
}

// authorizeGroups authorizes an operation on groups and returns the allowed groups. It calls
// rejected once for each denied group.
func (c *conn) authorizeGroups(ctx context.Context, op kmsg.ACLOperation, groups []string, rejected func(group string, code int16, text *string)) []string {
	denied := c.authorizeEach(ctx, len(groups), func(i int) access.Action { return access.OnGroup(op, groups[i]) })
	use, not := split(groups, denied)
	seen := make(map[string]struct{}, len(not))
	for i, group := range groups {
		if err := denied.of(i); err != nil && first(seen, group) {
			code, text := c.describe(err)
			rejected(group, code, text)
		}
	}
	return use
}

func (c *conn) describeGroups(ctx context.Context, req *kmsg.DescribeGroupsRequest) kmsg.Response {
	var rejected []kmsg.DescribeGroupsResponseGroup
	req.Groups = c.authorizeGroups(ctx, kmsg.ACLOperationDescribe, req.Groups, func(group string, code int16, text *string) {
		o := kmsg.NewDescribeGroupsResponseGroup()
		o.Group, o.ErrorCode, o.ErrorMessage, o.AuthorizedOperations = group, code, text, noOperations
		rejected = append(rejected, o)
	})
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.DescribeGroupsResponse)
	for i := range resp.Groups {
		g := &resp.Groups[i]
		g.AuthorizedOperations = c.operations(ctx, req.IncludeAuthorizedOperations && g.ErrorCode == 0, groupOperations, kmsg.ACLResourceTypeGroup, g.Group)
	}
	resp.Groups = append(resp.Groups, rejected...)
	return resp
}

func (c *conn) describeConsumerGroups(ctx context.Context, req *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	var rejected []kmsg.ConsumerGroupDescribeResponseGroup
	req.Groups = c.authorizeGroups(ctx, kmsg.ACLOperationDescribe, req.Groups, func(group string, code int16, text *string) {
		o := kmsg.NewConsumerGroupDescribeResponseGroup()
		o.Group, o.ErrorCode, o.ErrorMessage, o.AuthorizedOperations = group, code, text, noOperations
		rejected = append(rejected, o)
	})
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.ConsumerGroupDescribeResponse)
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if err := c.authorizeMemberTopics(ctx, memberTopics(g)); err != nil {
			hidden := kmsg.NewConsumerGroupDescribeResponseGroup()
			hidden.Group = g.Group
			hidden.ErrorCode, hidden.ErrorMessage = c.describe(err)
			*g = hidden
		}
		g.AuthorizedOperations = c.operations(ctx, req.IncludeAuthorizedOperations && g.ErrorCode == 0, groupOperations, kmsg.ACLResourceTypeGroup, g.Group)
	}
	resp.Groups = append(resp.Groups, rejected...)
	return resp
}

// memberTopics returns the topics that a group's members subscribe to or are assigned.
func memberTopics(g *kmsg.ConsumerGroupDescribeResponseGroup) (topics []string) {
	for i := range g.Members {
		m := &g.Members[i]
		topics = append(topics, m.SubscribedTopics...)
		for _, t := range slices.Concat(m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions) {
			topics = append(topics, t.Topic)
		}
	}
	return topics
}

// authorizeMemberTopics returns an error, which names no topic, if a group's members use topics that
// the client may not describe. It modifies topics.
func (c *conn) authorizeMemberTopics(ctx context.Context, topics []string) error {
	if c.server.opts.Access == nil {
		return nil
	}
	seen := map[string]struct{}{"": {}} // a deleted topic has no name
	topics = slices.DeleteFunc(topics, func(name string) bool { return !first(seen, name) })
	if len(visible(ctx, c, topics, describesTopic)) == len(topics) {
		return nil
	}
	return kafkatype.Errorf(kafkatype.TopicAuthorizationFailed, "Topic authorization failed. Members of the group use topics that %s may not describe", access.Principal(c.currentIdentity().User))
}

func describesTopic(name *string) access.Action {
	return access.OnTopic(kmsg.ACLOperationDescribe, *name)
}

func (c *conn) listGroups(ctx context.Context, req *kmsg.ListGroupsRequest) kmsg.Response {
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.ListGroupsResponse)
	if !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDescribe)) {
		resp.Groups = visible(ctx, c, resp.Groups, func(g *kmsg.ListGroupsResponseGroup) access.Action {
			return access.OnGroup(kmsg.ACLOperationDescribe, g.Group)
		})
	}
	return resp
}

func (c *conn) deleteGroups(ctx context.Context, req *kmsg.DeleteGroupsRequest) kmsg.Response {
	var rejected []kmsg.DeleteGroupsResponseGroup
	req.Groups = c.authorizeGroups(ctx, kmsg.ACLOperationDelete, req.Groups, func(group string, code int16, text *string) {
		o := kmsg.NewDeleteGroupsResponseGroup()
		o.Group, o.ErrorCode, o.ErrorMessage = group, code, text
		rejected = append(rejected, o)
	})
	resp, _ := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.DeleteGroupsResponse)
	if resp == nil { // late request; the client retries on a new connection
		return nil
	}
	resp.Groups = append(resp.Groups, rejected...)
	return resp
}

func (c *conn) commitOffsets(ctx context.Context, req *kmsg.OffsetCommitRequest) kmsg.Response {
	rejected := kmsg.NewPtrOffsetCommitResponse()
	reject := func(topics []kmsg.OffsetCommitRequestTopic, code kafkatype.Code) {
		for i := range topics {
			t := kmsg.NewOffsetCommitResponseTopic()
			t.Topic, t.TopicID = topics[i].Topic, topics[i].TopicID
			for j := range topics[i].Partitions {
				p := kmsg.NewOffsetCommitResponseTopicPartition()
				p.Partition, p.ErrorCode = topics[i].Partitions[j].Partition, int16(code)
				t.Partitions = append(t.Partitions, p)
			}
			rejected.Topics = append(rejected.Topics, t)
		}
	}
	if !c.isAllowed(ctx, access.OnGroup(kmsg.ACLOperationRead, req.Group)) {
		reject(req.Topics, kafkatype.GroupAuthorizationFailed)
		return rejected
	}
	use, not := split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string {
		if req.Version >= offsetsVersionIDs {
			return c.topicName(req.Topics[i].TopicID)
		}
		return req.Topics[i].Topic
	}))
	reject(not, kafkatype.TopicAuthorizationFailed)
	if len(not) > 0 && len(use) == 0 {
		return rejected
	}
	req.Topics = use
	resp, _ := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.OffsetCommitResponse)
	if resp == nil { // late request, as in deleteGroups
		return nil
	}
	resp.Topics = append(resp.Topics, rejected.Topics...)
	return resp
}

func (c *conn) commitInTransaction(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) kmsg.Response {
	rejected := kmsg.NewPtrTxnOffsetCommitResponse()
	reject := func(topics []kmsg.TxnOffsetCommitRequestTopic, code kafkatype.Code) {
		for i := range topics {
			t := kmsg.NewTxnOffsetCommitResponseTopic()
			t.Topic = topics[i].Topic
			for j := range topics[i].Partitions {
				p := kmsg.NewTxnOffsetCommitResponseTopicPartition()
				p.Partition, p.ErrorCode = topics[i].Partitions[j].Partition, int16(code)
				t.Partitions = append(t.Partitions, p)
			}
			rejected.Topics = append(rejected.Topics, t)
		}
	}
	if err := c.authorizeTransaction(ctx, &req.TransactionalID); err != nil {
		reject(req.Topics, c.code(err))
		return rejected
	}
	if !c.isAllowed(ctx, access.OnGroup(kmsg.ACLOperationRead, req.Group)) {
		reject(req.Topics, kafkatype.GroupAuthorizationFailed)
		return rejected
	}
	use, not := split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string { return req.Topics[i].Topic }))
	reject(not, kafkatype.TopicAuthorizationFailed)
	if len(not) > 0 && len(use) == 0 {
		return rejected
	}
	req.Topics = use
	resp, _ := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.TxnOffsetCommitResponse)
	if resp == nil { // late request, as in deleteGroups
		return nil
	}
	resp.Topics = append(resp.Topics, rejected.Topics...)
	return resp
}

// offsetsVersionIDs is the first version of OffsetCommit and OffsetFetch with topic IDs, and
// offsetsVersionGroups the first version of OffsetFetch with multiple groups.
const (
	offsetsVersionIDs    = 10
	offsetsVersionGroups = 8
)

func (c *conn) fetchOffsets(ctx context.Context, req *kmsg.OffsetFetchRequest) kmsg.Response {
	if req.Version < offsetsVersionGroups {
		return c.fetchOffsetsOfOne(ctx, req)
	}
	denied := c.authorizeEach(ctx, len(req.Groups), func(i int) access.Action { return access.OnGroup(kmsg.ACLOperationDescribe, req.Groups[i].Group) })
	use, notGroups := split(req.Groups, denied)
	notTopics := make(map[string][]kmsg.OffsetFetchRequestGroupTopic) // by group
	all := make(map[string]bool)                                      // groups whose offsets are requested for all topics
	asksOmits := make(map[string]bool)
	seen := make(map[string]struct{})
	for i := range use {
		g := &use[i]
		if !first(seen, g.Group) {
			continue // duplicate
		}
		if g.Topics == nil {
			all[g.Group], asksOmits[g.Group] = true, wire.Omits(&g.UnknownTags)
			continue
		}
		g.Topics, notTopics[g.Group] = split(g.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(g.Topics), func(i int) string {
			if req.Version >= offsetsVersionIDs {
				return c.topicName(g.Topics[i].TopicID)
			}
			return g.Topics[i].Topic
		}))
	}
	req.Groups = use
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.OffsetFetchResponse)
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if all[g.Group] {
			committed := len(g.Topics)
			g.Topics = visible(ctx, c, g.Topics, func(t *kmsg.OffsetFetchResponseGroupTopic) access.Action { return describesTopic(&t.Topic) })
			if asksOmits[g.Group] && len(g.Topics) < committed {
				wire.SetOmits(&g.UnknownTags)
			}
		}
		for _, t := range notTopics[g.Group] {
			if g.ErrorCode != 0 {
				break
			}
			o := kmsg.NewOffsetFetchResponseGroupTopic()
			o.Topic, o.TopicID = t.Topic, t.TopicID
			for _, n := range t.Partitions {
				p := kmsg.NewOffsetFetchResponseGroupTopicPartition()
				p.Partition, p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = n, -1, -1, new(string), int16(kafkatype.TopicAuthorizationFailed)
				o.Partitions = append(o.Partitions, p)
			}
			g.Topics = append(g.Topics, o)
		}
	}
	for i := range notGroups {
		if !first(seen, notGroups[i].Group) {
			continue
		}
		o := kmsg.NewOffsetFetchResponseGroup()
		o.Group, o.ErrorCode = notGroups[i].Group, int16(kafkatype.GroupAuthorizationFailed)
		resp.Groups = append(resp.Groups, o)
	}
	return resp
}

// fetchOffsetsOfOne implements fetchOffsets for the single-group versions.
func (c *conn) fetchOffsetsOfOne(ctx context.Context, req *kmsg.OffsetFetchRequest) kmsg.Response {
	reject := func(resp *kmsg.OffsetFetchResponse, topics []kmsg.OffsetFetchRequestTopic, code kafkatype.Code) {
		for _, t := range topics {
			o := kmsg.NewOffsetFetchResponseTopic()
			o.Topic = t.Topic
			for _, n := range t.Partitions {
				p := kmsg.NewOffsetFetchResponseTopicPartition()
				p.Partition, p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = n, -1, -1, new(string), int16(code)
				o.Partitions = append(o.Partitions, p)
			}
			resp.Topics = append(resp.Topics, o)
		}
	}
	if !c.isAllowed(ctx, access.OnGroup(kmsg.ACLOperationDescribe, req.Group)) {
		resp := kmsg.NewPtrOffsetFetchResponse()
		resp.ErrorCode = int16(kafkatype.GroupAuthorizationFailed)
		if req.Version < 2 { // only per-partition error codes exist
			reject(resp, req.Topics, kafkatype.GroupAuthorizationFailed)
		}
		return resp
	}
	all := req.Topics == nil
	var not []kmsg.OffsetFetchRequestTopic
	req.Topics, not = split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(req.Topics), func(i int) string { return req.Topics[i].Topic }))
	resp := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.OffsetFetchResponse)
	if all {
		resp.Topics = visible(ctx, c, resp.Topics, func(t *kmsg.OffsetFetchResponseTopic) access.Action { return describesTopic(&t.Topic) })
	}
	if resp.ErrorCode == 0 {
		reject(resp, not, kafkatype.TopicAuthorizationFailed)
	}
	return resp
}

func (c *conn) deleteOffsets(ctx context.Context, req *kmsg.OffsetDeleteRequest) kmsg.Response {
	if !c.isAllowed(ctx, access.OnGroup(kmsg.ACLOperationDelete, req.Group)) {
		resp := kmsg.NewPtrOffsetDeleteResponse()
		resp.ErrorCode = int16(kafkatype.GroupAuthorizationFailed)
		return resp
	}
	var not []kmsg.OffsetDeleteRequestTopic
	req.Topics, not = split(req.Topics, c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string { return req.Topics[i].Topic }))
	resp, _ := c.server.backend.ServeGroup(ctx, c.client, req).(*kmsg.OffsetDeleteResponse)
	if resp == nil { // late request, as in deleteGroups
		return nil
	}
	for _, t := range not {
		if resp.ErrorCode != 0 {
			break
		}
		o := kmsg.NewOffsetDeleteResponseTopic()
		o.Topic = t.Topic
		for i := range t.Partitions {
			p := kmsg.NewOffsetDeleteResponseTopicPartition()
			p.Partition, p.ErrorCode = t.Partitions[i].Partition, int16(kafkatype.TopicAuthorizationFailed)
			o.Partitions = append(o.Partitions, p)
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}
