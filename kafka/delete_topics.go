package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// deleteTopics deletes topics by name or ID.
func deleteTopics(ctx context.Context, c *conn, req *kmsg.DeleteTopicsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteTopicsResponse()
	for i := range req.TopicNames { // versions without topic IDs
		t := kmsg.NewDeleteTopicsRequestTopic()
		t.Topic = &req.TopicNames[i]
		req.Topics = append(req.Topics, t)
	}
	var denied denials
	if !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDelete)) {
		denied = c.authorizeTopics(ctx, kmsg.ACLOperationDelete, len(req.Topics), func(i int) string {
			if name := req.Topics[i].Topic; name != nil {
				return *name
			}
			return c.topicName(req.Topics[i].TopicID)
		})
	}
	for i := range req.Topics {
		t := &req.Topics[i]
		if err := denied.of(i); err != nil {
			o := kmsg.NewDeleteTopicsResponseTopic() // does not reveal whether the topic exists
			o.Topic, o.TopicID = t.Topic, t.TopicID
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			resp.Topics = append(resp.Topics, o)
			continue
		}
		resp.Topics = append(resp.Topics, c.deleteTopic(ctx, t.Topic, t.TopicID))
	}
	return resp
}

// Kafka's standard messages for the unknown-topic error codes.
const (
	noSuchTopic   = "This server does not host this topic-partition."
	noSuchTopicID = "This server does not host this topic ID."
)

func (c *conn) deleteTopic(ctx context.Context, name *string, id [16]byte) kmsg.DeleteTopicsResponseTopic {
	o := kmsg.NewDeleteTopicsResponseTopic()
	o.Topic, o.TopicID = name, id
	b := c.server.backend
	var t Topic
	var err error
	switch byID := id != [16]byte{}; {
	case name != nil && byID:
		err = errorf(InvalidRequest, "You may not specify both topic name and topic id.")
	case name != nil:
		t, err = b.Topic(*name), errorf(UnknownTopicOrPartition, noSuchTopic)
	case byID:
		t, err = b.TopicByID(id), errorf(UnknownTopicID, noSuchTopicID)
	default:
		err = errorf(InvalidRequest, "Neither topic name nor id were specified.")
	}
	if t != nil {
		found := t.Name()
		o.Topic, o.TopicID = &found, t.UniqueID()
		err = c.removeTopic(ctx, t)
	}
	o.ErrorCode, o.ErrorMessage = c.describe(err)
	return o
}
