package console

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
)

// HidesTopics reports whether the user's ACLs may have kept topics out of the snapshot.
func (s *snapshot) HidesTopics() bool { return errors.Is(s.visibility.Topics, adminclient.ErrHidden) }

// HidesGroups is HidesTopics for groups and queues.
func (s *snapshot) HidesGroups() bool { return errors.Is(s.visibility.Groups, adminclient.ErrHidden) }

// missingTopic returns the error for a topic that the snapshot lacks: notFound, unless the ACLs hide the topic.
func (c *Console) missingTopic(ctx context.Context, s *snapshot, name string, notFound error) error {
	if s.visibility.Topics == nil {
		return notFound
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.AllowAutoTopicCreation = []kmsg.MetadataRequestTopic{{Topic: &name}}, false
	resp, err := req.RequestWith(ctx, client)
	switch {
	case err != nil:
		return unavailable(err, "It is unknown whether topic %q exists.", name)
	case len(resp.Topics) > 0 && resp.Topics[0].ErrorCode == kerr.TopicAuthorizationFailed.Code:
		return c.explainDenied(kerr.TopicAuthorizationFailed, access.OnTopic(kmsg.ACLOperationDescribe, name))
	}
	return notFound
}

// missingGroup is missingTopic for a group or a queue.
func (c *Console) missingGroup(ctx context.Context, s *snapshot, name string, notFound error) error {
	if s.visibility.Groups == nil {
		return notFound
	}
	_, err := c.describe(ctx, &group{Name: name})
	if err == nil || errors.Is(err, kerr.GroupIDNotFound) {
		return notFound
	}
	return err
}
