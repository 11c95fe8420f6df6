package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
)

// createTopics creates topics.
func createTopics(ctx context.Context, c *conn, req *kmsg.CreateTopicsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreateTopicsResponse()
	times := make(map[string]int, len(req.Topics))
	for i := range req.Topics {
		times[req.Topics[i].Topic]++
	}
	var denied denials
	if !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationCreate)) {
		denied = c.authorizeTopics(ctx, kmsg.ACLOperationCreate, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	}
	for i := range req.Topics {
		want := &req.Topics[i]
		if times[want.Topic] == 0 {
			continue // duplicate, already in the response
		}
		o := kmsg.NewCreateTopicsResponseTopic()
		o.Topic, o.NumPartitions, o.ReplicationFactor = want.Topic, -1, -1
		var created CreatedTopic
		var err error
		if times[want.Topic] > 1 {
			err = errorf(InvalidRequest, "Duplicate topic name.")
			times[want.Topic] = 0
		} else if err = denied.of(i); err == nil {
			created, err = c.createTopic(ctx, want, req.ValidateOnly)
		}
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		if err == nil && !c.isAllowedQuietly(ctx, access.OnTopic(kmsg.ACLOperationDescribeConfigs, want.Topic)) {
			o.TopicID, o.ConfigErrorCode = created.ID, int16(TopicAuthorizationFailed)
		} else if err == nil {
			o.TopicID, o.NumPartitions, o.ReplicationFactor = created.ID, int32(created.Partitions), int16(created.ReplicationFactor)
			for _, e := range created.Configs {
				p := kmsg.NewCreateTopicsResponseTopicConfig()
				p.Name, p.Value, p.Source = e.Name, &e.Values[0].Value, int8(e.Values[0].Source)
				o.Configs = append(o.Configs, p)
			}
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

func (c *conn) createTopic(ctx context.Context, want *kmsg.CreateTopicsRequestTopic, validateOnly bool) (created CreatedTopic, err error) {
	if err := c.server.backend.CheckNewTopic(want.Topic); err != nil { // checked first, because scripts rely on this error
		return created, err
	}
	t := NewTopic{Name: want.Topic, Partitions: want.NumPartitions, ReplicationFactor: want.ReplicationFactor}
	if len(want.ReplicaAssignment) > 0 {
		if t.Partitions != -1 || t.ReplicationFactor != -1 {
			return created, errorf(InvalidRequest, "A manual partition assignment was specified, but the number of partitions or the replication factor was not set to -1.")
		}
		n := len(want.ReplicaAssignment)
		t.Assignment = make([][]int32, n)
		for _, a := range want.ReplicaAssignment {
			if a.Partition < 0 || int(a.Partition) >= n || t.Assignment[a.Partition] != nil {
				return created, errorf(InvalidReplicaAssignment, "partitions should be a consecutive 0-based integer sequence: the assignment must name 0 to %d once each", n-1)
			}
			if err := checkReplicas(a.Replicas); err != nil {
				return created, err
			}
			t.Assignment[a.Partition] = a.Replicas
		}
	} else if t.ReplicationFactor != -1 && t.ReplicationFactor < 1 {
		return created, errorf(InvalidReplicationFactor, "Replication factor must be larger than 0, or -1 to use the default value.")
	}
	if t.Partitions != -1 && t.Partitions < 1 {
		return created, errorf(InvalidPartitions, "Number of partitions was set to an invalid non-positive value.")
	}
	for _, p := range want.Configs {
		t.Configs = append(t.Configs, Config{p.Name, p.Value})
	}
	return c.createTopicWithQuota(ctx, t, validateOnly)
}

// unknownBrokerError returns the error for a replica assigned to an unknown node.
func unknownBrokerError(id int32) error {
	return errorf(InvalidReplicaAssignment, "The manual partition assignment includes broker %d, but no such broker is registered.", id)
}

// checkReplicas validates a replica list without consulting the cluster.
func checkReplicas(replicas []int32) error {
	if len(replicas) == 0 {
		return errorf(InvalidReplicaAssignment, "The manual partition assignment includes an empty replica list.")
	}
	seen := make(map[int32]struct{}, len(replicas))
	for _, id := range replicas {
		if id < 0 {
			return unknownBrokerError(id)
		}
		if !first(seen, id) {
			return errorf(InvalidReplicaAssignment, "The manual partition assignment includes the broker %d more than once.", id)
		}
	}
	return nil
}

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

// deleteRecords advances log start offsets.
func deleteRecords(ctx context.Context, c *conn, req *kmsg.DeleteRecordsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteRecordsResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDelete, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewDeleteRecordsResponseTopic()
		out.Topic = t.Topic
		topic := c.server.backend.Topic(t.Topic)
		for _, p := range t.Partitions {
			o := kmsg.NewDeleteRecordsResponseTopicPartition()
			o.Partition, o.LowWatermark = p.Partition, -1
			if denied.of(i) != nil {
				o.ErrorCode = int16(TopicAuthorizationFailed)
			} else if topic == nil {
				o.ErrorCode = int16(UnknownTopicOrPartition)
			} else if _, err := c.leading(topic, p.Partition, noEpoch); err != nil {
				o.ErrorCode, _ = c.describe(err)
			} else if start, err := c.server.backend.DeleteRecords(ctx, topic, p.Partition, base.Offset(p.Offset)); err != nil {
				o.ErrorCode, _ = c.describe(err)
			} else {
				o.LowWatermark = int64(start)
			}
			out.Partitions = append(out.Partitions, o)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}
