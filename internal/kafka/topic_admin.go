package kafka

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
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
	limited, cancel := withRequestTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var batch fanout.Batch
	for i := range req.Topics {
		want := &req.Topics[i]
		if times[want.Topic] == 0 {
			continue // duplicate, already in the response
		}
		var created CreatedTopic
		batch.Add(collisionKey(want.Topic), func() (fanout.Step, error) {
			if times[want.Topic] > 1 {
				times[want.Topic] = 0
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "Duplicate topic name.")
			}
			if err := denied.of(i); err != nil {
				return nil, err
			}
			t, err := c.newTopic(want)
			if err == nil && !req.ValidateOnly {
				err = c.chargeTopic(limited, t)
			}
			return func() (err error) {
				created, err = c.server.backend.CreateTopic(limited, t, req.ValidateOnly)
				return err
			}, err
		}, func(err error) { resp.Topics = append(resp.Topics, c.describeCreated(ctx, want.Topic, created, err)) })
	}
	batch.Flush()
	return resp
}

// withRequestTimeout limits ctx to a request's timeout, if that is positive.
func withRequestTimeout(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	if millis <= 0 {
		return context.WithCancel(ctx)
	}
	const millisMin = 3000 // earlier releases ignored the timeout, so clients may send one that is too short
	return context.WithTimeout(ctx, requestTimeout(max(millis, millisMin)))
}

// collisionKey is equal for topic names of which only one can be created.
func collisionKey(topic string) string { return strings.ReplaceAll(topic, ".", "_") }

func (c *conn) describeCreated(ctx context.Context, name string, created CreatedTopic, err error) kmsg.CreateTopicsResponseTopic {
	o := kmsg.NewCreateTopicsResponseTopic()
	o.Topic, o.NumPartitions, o.ReplicationFactor = name, -1, -1
	o.ErrorCode, o.ErrorMessage = c.describe(err)
	if err == nil && !c.isAllowedQuietly(ctx, access.OnTopic(kmsg.ACLOperationDescribeConfigs, name)) {
		o.TopicID, o.ConfigErrorCode = created.ID, int16(kafkatype.TopicAuthorizationFailed)
	} else if err == nil {
		o.TopicID, o.NumPartitions, o.ReplicationFactor = created.ID, int32(created.Partitions), int16(created.ReplicationFactor)
		for _, e := range created.Configs {
			p := kmsg.NewCreateTopicsResponseTopicConfig()
			p.Name, p.Value, p.Source = e.Name, &e.Values[0].Value, int8(e.Values[0].Source)
			o.Configs = append(o.Configs, p)
		}
	}
	return o
}

// newTopic validates a topic of a request.
func (c *conn) newTopic(want *kmsg.CreateTopicsRequestTopic) (t NewTopic, err error) {
	if err := c.server.backend.CheckNewTopic(want.Topic); err != nil { // checked first, because scripts rely on this error
		return t, err
	}
	t = NewTopic{Name: want.Topic, Partitions: want.NumPartitions, ReplicationFactor: want.ReplicationFactor}
	if len(want.ReplicaAssignment) > 0 {
		if t.Partitions != -1 || t.ReplicationFactor != -1 {
			return t, kafkatype.Errorf(kafkatype.InvalidRequest, "A manual partition assignment was specified, but the number of partitions or the replication factor was not set to -1.")
		}
		n := len(want.ReplicaAssignment)
		t.Assignment = make([][]int32, n)
		for _, a := range want.ReplicaAssignment {
			if a.Partition < 0 || int(a.Partition) >= n || t.Assignment[a.Partition] != nil {
				return t, kafkatype.Errorf(kafkatype.InvalidReplicaAssignment, "partitions should be a consecutive 0-based integer sequence: the assignment must name 0 to %d once each", n-1)
			}
			if err := checkReplicas(a.Replicas); err != nil {
				return t, err
			}
			t.Assignment[a.Partition] = a.Replicas
		}
	} else if t.ReplicationFactor != -1 && t.ReplicationFactor < 1 {
		return t, kafkatype.Errorf(kafkatype.InvalidReplicationFactor, "Replication factor must be larger than 0, or -1 to use the default value.")
	}
	if t.Partitions != -1 && t.Partitions < 1 {
		return t, kafkatype.Errorf(kafkatype.InvalidPartitions, "Number of partitions was set to an invalid non-positive value.")
	}
	for _, p := range want.Configs {
		t.Configs = append(t.Configs, Config{p.Name, p.Value})
	}
	return t, nil
}

// unknownBrokerError returns the error for a replica assigned to an unknown node.
func unknownBrokerError(id int32) error {
	return kafkatype.Errorf(kafkatype.InvalidReplicaAssignment, "The manual partition assignment includes broker %d, but no such broker is registered.", id)
}

// checkReplicas validates a replica list without consulting the cluster.
func checkReplicas(replicas []int32) error {
	if len(replicas) == 0 {
		return kafkatype.Errorf(kafkatype.InvalidReplicaAssignment, "The manual partition assignment includes an empty replica list.")
	}
	seen := make(map[int32]struct{}, len(replicas))
	for _, id := range replicas {
		if id < 0 {
			return unknownBrokerError(id)
		}
		if !first(seen, id) {
			return kafkatype.Errorf(kafkatype.InvalidReplicaAssignment, "The manual partition assignment includes the broker %d more than once.", id)
		}
	}
	return nil
}

// createPartitions adds partitions to topics.
func createPartitions(ctx context.Context, c *conn, req *kmsg.CreatePartitionsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreatePartitionsResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationAlter, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	limited, cancel := withRequestTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var batch fanout.Batch
	for i := range req.Topics {
		t := &req.Topics[i]
		batch.Add(t.Topic, func() (fanout.Step, error) {
			if err := denied.of(i); err != nil {
				return nil, err
			}
			assignment, err := c.newPartitions(t)
			if err == nil && !req.ValidateOnly {
				err = c.chargePartitions(limited, t.Topic, t.Count, assignment)
			}
			return func() error {
				return c.server.backend.AddPartitions(limited, t.Topic, t.Count, assignment, req.ValidateOnly)
			}, err
		}, func(err error) {
			o := kmsg.NewCreatePartitionsResponseTopic()
			o.Topic = t.Topic
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			resp.Topics = append(resp.Topics, o)
		})
	}
	batch.Flush()
	return resp
}

// newPartitions validates the request and returns the replicas of the new partitions, or nil
// without a manual assignment.
func (c *conn) newPartitions(t *kmsg.CreatePartitionsRequestTopic) (assignment [][]int32, err error) {
	topic := c.server.backend.Topic(t.Topic)
	if topic == nil {
		return nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, noSuchTopic)
	}
	switch n := topic.NumPartitions(); {
	case int(t.Count) == n:
		return nil, kafkatype.Errorf(kafkatype.InvalidPartitions, "Topic already has %d partition(s).", n)
	case int(t.Count) < n:
		return nil, kafkatype.Errorf(kafkatype.InvalidPartitions, "The topic %s currently has %d partition(s); %d would not be an increase.", t.Topic, n, t.Count)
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
	name := func(i int) string {
		if name := req.Topics[i].Topic; name != nil {
			return *name
		}
		return c.topicName(req.Topics[i].TopicID)
	}
	var denied denials
	if !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDelete)) {
		denied = c.authorizeTopics(ctx, kmsg.ACLOperationDelete, len(req.Topics), name)
	}
	limited, cancel := withRequestTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var batch fanout.Batch
	for i := range req.Topics {
		o := kmsg.NewDeleteTopicsResponseTopic()
		o.Topic, o.TopicID = req.Topics[i].Topic, req.Topics[i].TopicID
		batch.Add(name(i), func() (fanout.Step, error) {
			if err := denied.of(i); err != nil {
				return nil, err // does not reveal whether the topic exists
			}
			return c.deleteTopic(limited, &o, wire.IsAggregateDeletion(req))
		}, func(err error) {
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			resp.Topics = append(resp.Topics, o)
		})
	}
	batch.Flush()
	return resp
}

// Kafka's standard messages for the unknown-topic error codes.
const (
	noSuchTopic   = "This server does not host this topic-partition."
	noSuchTopicID = "This server does not host this topic ID."
)

// deleteTopic prepares the deletion of the topic whose name or ID is in o, and fills in the other.
func (c *conn) deleteTopic(ctx context.Context, o *kmsg.DeleteTopicsResponseTopic, ofAggregate bool) (fanout.Step, error) {
	b, name, id := c.server.backend, o.Topic, o.TopicID
	var t Topic
	var err error
	switch byID := id != [16]byte{}; {
	case name != nil && byID:
		err = kafkatype.Errorf(kafkatype.InvalidRequest, "You may not specify both topic name and topic id.")
	case name != nil:
		t, err = b.Topic(*name), kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, noSuchTopic)
	case byID:
		t, err = b.TopicByID(id), kafkatype.Errorf(kafkatype.UnknownTopicID, noSuchTopicID)
	default:
		err = kafkatype.Errorf(kafkatype.InvalidRequest, "Neither topic name nor id were specified.")
	}
	if t == nil {
		return nil, err
	}
	o.Topic, o.TopicID = new(t.Name()), t.UniqueID()
	return func() error { return b.DeleteTopic(ctx, t, ofAggregate) }, c.mutate(t.NumPartitions())
}

// deleteRecords advances log start offsets.
func deleteRecords(ctx context.Context, c *conn, req *kmsg.DeleteRecordsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteRecordsResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDelete, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	var batch fanout.Batch
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewDeleteRecordsResponseTopic()
		out.Topic = t.Topic
		resp.Topics = append(resp.Topics, out)
		topic := c.server.backend.Topic(t.Topic)
		for _, p := range t.Partitions {
			var start base.Offset
			batch.Add(kafkatype.TopicPartition{Topic: t.Topic, Partition: p.Partition}, func() (fanout.Step, error) {
				switch {
				case denied.of(i) != nil:
					return nil, &kafkatype.Error{Code: kafkatype.TopicAuthorizationFailed}
				case topic == nil:
					return nil, &kafkatype.Error{Code: kafkatype.UnknownTopicOrPartition}
				}
				at, err := c.leading(topic, p.Partition, noEpoch)
				return func() (err error) {
					if p.Offset < 0 || base.Offset(p.Offset) > at.Replica.HighWatermark() {
						if errs := c.server.backend.ReadBarrier(ctx, []kafkatype.Replica{at.Replica}); errs != nil && errs[0] != nil {
							return errs[0]
						}
					}
					start, err = c.server.backend.DeleteRecords(ctx, topic, p.Partition, base.Offset(p.Offset))
					return err
				}, err
			}, func(err error) {
				o := kmsg.NewDeleteRecordsResponseTopicPartition()
				o.Partition, o.LowWatermark = p.Partition, int64(start)
				if err != nil {
					o.ErrorCode, o.LowWatermark = int16(c.code(err)), -1
				}
				resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, o)
			})
		}
	}
	batch.Flush()
	return resp
}
