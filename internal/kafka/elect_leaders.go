package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// electLeaders triggers leader elections (KIP-183, KIP-460).
func electLeaders(ctx context.Context, c *conn, req *kmsg.ElectLeadersRequest) kmsg.Response {
	resp := kmsg.NewPtrElectLeadersResponse()
	var wanted partitionList
	if req.Topics != nil {
		wanted.add("")
	}
	for i := range req.Topics {
		wanted.add(req.Topics[i].Topic, req.Topics[i].Partitions...)
	}
	kind := kafkatype.ElectionType(req.ElectionType)
	var results []kafkatype.PartitionResult
	err := c.authorizeNodes(ctx)
	switch {
	case err != nil:
	case kind != kafkatype.PreferredElection && kind != kafkatype.UncleanElection:
		err = kafkatype.Errorf(kafkatype.InvalidRequest, "unknown election type %d", kind)
	default:
		results, err = c.server.backend.ElectLeaders(ctx, kind, wanted.list, requestTimeout(req.TimeoutMillis))
	}
	if err != nil {
		resp.ErrorCode = int16(c.code(err))
		results = results[:0]
		for _, p := range wanted.list { // version 0 has no top-level error code
			results = append(results, kafkatype.PartitionResult{TopicPartition: p, Err: err})
		}
	}
	at := make(map[string]int)
	for _, r := range results {
		i, ok := at[r.Topic]
		if !ok {
			i = len(resp.Topics)
			at[r.Topic] = i
			t := kmsg.NewElectLeadersResponseTopic()
			t.Topic = r.Topic
			resp.Topics = append(resp.Topics, t)
		}
		p := kmsg.NewElectLeadersResponseTopicPartition()
		p.Partition = r.Partition
		p.ErrorCode, p.ErrorMessage = c.describe(r.Err)
		resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
	}
	return resp
}
