package kafka

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

// redrive serves an AlterShareGroupOffsets request with leat's tagged field. The client needs the ACLs with
// which it could copy the records itself. The caller has authorized the group.
func (c *conn) redrive(ctx context.Context, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
	if len(req.Topics) > 0 {
		resp.ErrorCode, resp.ErrorMessage = c.describe(kafkatype.Errorf(kafkatype.InvalidRequest, "a redrive names no offsets"))
		return resp
	}
	var jobs int
	err := c.onBehalf(ctx, func(ctx context.Context) (err error) {
		jobs, err = c.server.backend.Redrive(ctx, req.GroupID, func(from string, to []string) error { return c.authorizeCopy(ctx, []string{from}, to) })
		return err
	})
	resp.ErrorCode, resp.ErrorMessage = c.describe(err)
	wire.SetQueue(&resp.UnknownTags, wire.Redriven{Jobs: jobs})
	return resp
}

// authorizeQueueConfig authorizes the changes to a group's config that reach beyond the group: those that
// have its records copied to a topic, or kept from retention.
func (c *conn) authorizeQueueConfig(ctx context.Context, group string, changes []ConfigChange) error {
	reads := false
	for _, p := range changes {
		if p.Op == ConfigDelete || p.Name != properties.DeadLetterTopic && p.Name != properties.DeadLetterCopy && p.Name != properties.ShareKeep {
			continue
		}
		reads = true
		if topic := properties.Group(p.Name).Normal(p.Value); p.Name == properties.DeadLetterTopic && topic != "" {
			if err := c.authorizeDeadLetters(ctx, group, topic); err != nil {
				return err
			}
		}
	}
	if !reads || c.server.opts.Access == nil {
		return nil
	}
	topics, err := c.server.backend.ShareTopics(ctx, group)
	if err := cmp.Or(err, c.authorizeQueueTopics(ctx, topics)); err != nil {
		return err
	}
	return cmp.Or(c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(topics), func(i int) string { return topics[i] })...)
}

// authorizeDeadLetters requires the ACLs with which the client could produce a group's dead letters itself.
func (c *conn) authorizeDeadLetters(ctx context.Context, group, topic string) error {
	err := c.authorize(ctx, access.OnTopic(kmsg.ACLOperationWrite, topic))
	if err == nil && c.server.backend.CreatesDeadLetterTopic(group, topic) {
		return c.authorizeCreate(ctx, topic)
	}
	return err
}

// authorizeQueue filters a description that has leat's tagged field. Omitting a topic that the client may not
// describe would understate the queue's depth, so the whole description is denied.
func (c *conn) authorizeQueue(ctx context.Context, g *kmsg.DescribeShareGroupOffsetsResponseGroup) {
	dead, ok := wire.Queue[wire.DeadLetters](&g.UnknownTags)
	if !ok {
		return
	}
	topics := make([]string, len(g.Topics))
	for i := range g.Topics {
		topics[i] = g.Topics[i].Topic
	}
	if err := c.authorizeQueueTopics(ctx, topics); err != nil {
		*g = kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: g.GroupID}
		g.ErrorCode, g.ErrorMessage = c.describe(err)
	} else if dead.Topic != "" && !c.isAllowedQuietly(ctx, describesTopic(&dead.Topic)) {
		wire.SetQueue(&g.UnknownTags, wire.DeadLetters{Workers: dead.Workers, Paused: dead.Paused,
			Error: access.Principal(c.currentIdentity().User) + " may not describe the dead letter topic"})
	}
}

// authorizeQueueTopics returns an error, which names no topic, unless the client may describe all of them.
func (c *conn) authorizeQueueTopics(ctx context.Context, topics []string) error {
	if len(visible(ctx, c, topics, describesTopic)) == len(topics) {
		return nil
	}
	return kafkatype.Errorf(kafkatype.TopicAuthorizationFailed, "Topic authorization failed. The queue uses topics that %s may not describe", access.Principal(c.currentIdentity().User))
}

// shareExportBytesMax limits a backup's request, and so the memory for decoding it.
const shareExportBytesMax = 8 << 20

// exportShares serves a backup's request for queue state; see wire.ShareExport.
func exportShares(ctx context.Context, c *conn, message []byte) kmsg.Response {
	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	result, err := c.authorizedExport(ctx, message)
	if err == nil {
		message, err = json.Marshal(result)
	}
	if err != nil {
		var g kmsg.DescribeShareGroupOffsetsResponseGroup
		g.ErrorCode, g.ErrorMessage = c.describe(err)
		resp.Groups = append(resp.Groups, g)
		return resp
	}
	wire.SetShareExport(&resp.UnknownTags, message)
	return resp
}

// authorizedExport returns the ID of a snapshot only to a client that may read all its topics and groups.
// The ID then authorizes reading the pages.
func (c *conn) authorizedExport(ctx context.Context, message []byte) (none sharetype.ExportResponse, err error) {
	if err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe)); err != nil {
		return none, err
	}
	var req sharetype.ExportRequest
	if len(message) > shareExportBytesMax || json.Unmarshal(message, &req) != nil {
		return none, kafkatype.Errorf(kafkatype.InvalidRequest, "request for queue state is malformed, or exceeds %d bytes", shareExportBytesMax)
	}
	for _, t := range req.Pin {
		name := c.topicName(t.ID)
		if name == "" {
			return none, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "topic does not exist")
		}
		if err := c.authorize(ctx, access.OnTopic(kmsg.ACLOperationRead, name)); err != nil {
			return none, err
		}
	}
	resp, err := c.server.backend.ExportShares(ctx, req)
	if err != nil {
		return none, err
	}
	groups := resp.Groups()
	denied := c.authorizeEach(ctx, len(groups), func(i int) access.Action { return access.OnGroup(kmsg.ACLOperationRead, groups[i]) })
	if denied != nil {
		_, err := c.server.backend.ExportShares(ctx, sharetype.ExportRequest{Release: resp.Snapshot})
		return none, cmp.Or(append(denied, err)...)
	}
	return resp, nil
}
