package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// createPartitions adds partitions to topics.
func createPartitions(ctx context.Context, c *conn, req *kmsg.CreatePartitionsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreatePartitionsResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationAlter, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	for i := range req.Topics {
		t := &req.Topics[i]
		o := kmsg.NewCreatePartitionsResponseTopic()
		o.Topic = t.Topic
		var assignment [][]int32
		err := denied.of(i)
		if err == nil {
			assignment, err = c.newPartitions(t)
		}
		if err == nil {
			err = c.addPartitions(ctx, t.Topic, t.Count, assignment, req.ValidateOnly)
		}
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

// newPartitions validates the request and returns the replicas of the new partitions, or nil
// without a manual assignment.
func (c *conn) newPartitions(t *kmsg.CreatePartitionsRequestTopic) (assignment [][]int32, err error) {
	topic := c.server.backend.Topic(t.Topic)
	if topic == nil {
		return nil, errorf(UnknownTopicOrPartition, noSuchTopic)
	}
	switch n := topic.NumPartitions(); {
	case int(t.Count) == n:
		return nil, errorf(InvalidPartitions, "Topic already has %d partition(s).", n)
	case int(t.Count) < n:
		return nil, errorf(InvalidPartitions, "The topic %s currently has %d partition(s); %d would not be an increase.", t.Topic, n, t.Count)
	}
	for _, a := range t.Assignment {
		if err := checkReplicas(a.Replicas); err != nil {
			return nil, err
		}
		assignment = append(assignment, a.Replicas)
	}
	return assignment, nil
}
