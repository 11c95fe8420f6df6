package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// alterPartitionReassignments starts or cancels partition reassignments (KIP-455).
func alterPartitionReassignments(ctx context.Context, c *conn, req *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterPartitionAssignmentsResponse()
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	if err := c.authorizeNodes(ctx); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	times := make(map[kafkatype.TopicPartition]int)
	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			times[kafkatype.TopicPartition{Topic: req.Topics[i].Topic, Partition: req.Topics[i].Partitions[j].Partition}]++
		}
	}
	var list []kafkatype.Reassignment
	var results []*kmsg.AlterPartitionAssignmentsResponseTopicPartition // parallel to list
	resp.Topics = make([]kmsg.AlterPartitionAssignmentsResponseTopic, len(req.Topics))
	for i := range req.Topics {
		t, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = t.Topic
		out.Partitions = make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(t.Partitions))
		for j := range t.Partitions {
			o := &out.Partitions[j]
			o.Partition = t.Partitions[j].Partition
			p := kafkatype.TopicPartition{Topic: t.Topic, Partition: o.Partition}
			replicas := t.Partitions[j].Replicas
			var err error
			switch {
			case times[p] > 1:
				err = kafkatype.Errorf(kafkatype.InvalidRequest, "topic %q partition %d appears %d times in the request", p.Topic, p.Partition, times[p])
			case replicas != nil:
				err = checkReplicas(replicas)
			}
			if err != nil {
				o.ErrorCode, o.ErrorMessage = c.describe(err)
				continue
			}
			list = append(list, kafkatype.Reassignment{TopicPartition: p, Replicas: replicas})
			results = append(results, o)
		}
	}
	if len(list) == 0 {
		return resp
	}
	o := kafkatype.ReassignOptions{FixedReplicationFactor: req.Version >= 1 && !req.AllowReplicationFactorChange}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout(req.TimeoutMillis))
	defer cancel()
	each, err := c.server.backend.AlterReassignments(ctx, list, o)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		resp.Topics = nil
		return resp
	}
	for i, a := range results {
		a.ErrorCode, a.ErrorMessage = c.describe(each[i])
	}
	return resp
}

// listPartitionReassignments lists the reassignments in progress (KIP-455).
func listPartitionReassignments(ctx context.Context, c *conn, req *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
	resp := kmsg.NewPtrListPartitionReassignmentsResponse()
	if err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe)); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	var wanted partitionList
	if req.Topics != nil {
		wanted.add("")
	}
	for i := range req.Topics {
		wanted.add(req.Topics[i].Topic, req.Topics[i].Partitions...)
	}
	list, err := c.server.backend.Reassignments(ctx, wanted.list)
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	at := make(map[string]int)
	for _, r := range list {
		i, ok := at[r.Topic]
		if !ok {
			i = len(resp.Topics)
			at[r.Topic] = i
			t := kmsg.NewListPartitionReassignmentsResponseTopic()
			t.Topic = r.Topic
			resp.Topics = append(resp.Topics, t)
		}
		p := kmsg.NewListPartitionReassignmentsResponseTopicPartition()
		p.Partition, p.Replicas, p.AddingReplicas, p.RemovingReplicas = r.Partition, r.Replicas, r.Adding, r.Removing
		resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
	}
	return resp
}
