package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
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
