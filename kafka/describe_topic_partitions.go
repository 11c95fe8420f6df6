package kafka

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// describedPartitionsMax caps the partitions in a response, regardless of the client's limit
// (max.request.partition.size.limit).
const describedPartitionsMax = 2_000

// describeTopicPartitions describes topics with pagination (KIP-966). The request's cursor marks
// the start of this page, and the response's cursor the start of the next.
func describeTopicPartitions(ctx context.Context, c *conn, req *kmsg.DescribeTopicPartitionsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
	b := c.server.backend
	names := make([]string, 0, len(req.Topics))
	for i := range req.Topics {
		names = append(names, req.Topics[i].Topic)
	}
	all := len(names) == 0
	if all {
		for _, t := range b.Topics() {
			names = append(names, t.Name())
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	from := kmsg.NewDescribeTopicPartitionsRequestCursor()
	if req.Cursor != nil {
		from = *req.Cursor
	}
	at, _ := slices.BinarySearchFunc(names, from.Topic, strings.Compare)
	names = names[at:]
	var denied denials
	if all {
		names = visible(ctx, c, names, func(name *string) access.Action { return access.OnTopic(kmsg.ACLOperationDescribe, *name) })
	} else {
		denied = c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(names), func(i int) string { return names[i] })
	}
	remaining := max(1, min(int(req.ResponsePartitionLimit), describedPartitionsMax))
	for i, name := range names {
		begin := 0
		if name == from.Topic && req.Cursor != nil {
			begin = int(from.Partition)
		}
		t := b.Topic(name)
		if t == nil && all {
			continue // deleted concurrently
		}
		if remaining == 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: int32(begin)}
			return resp
		}
		o := kmsg.NewDescribeTopicPartitionsResponseTopic()
		o.Topic, o.AuthorizedOperations = &name, c.operations(ctx, true, topicOperations, kmsg.ACLResourceTypeTopic, name)
		switch {
		case denied.of(i) != nil:
			o.ErrorCode = int16(TopicAuthorizationFailed)
			remaining--
		case t == nil:
			o.ErrorCode = int16(UnknownTopicOrPartition)
			remaining-- // keeps the response bounded for any number of names
		case begin < 0:
			o.ErrorCode = int16(InvalidRequest)
			remaining--
		default:
			o.TopicID, o.IsInternal = t.UniqueID(), t.IsInternal()
			placements := t.Placements()
			for n := begin; n < len(placements) && remaining > 0; n++ {
				o.Partitions = append(o.Partitions, describedPartition(int32(n), &placements[n]))
				remaining--
			}
			if next := begin + len(o.Partitions); next < len(placements) {
				resp.Topics = append(resp.Topics, o)
				resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: int32(next)}
				return resp
			}
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

func describedPartition(n int32, at *Placement) kmsg.DescribeTopicPartitionsResponseTopicPartition {
	p := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
	p.Partition, p.LeaderID, p.LeaderEpoch = n, at.Leader, int32(at.Epoch)
	p.Replicas, p.ISR, p.OfflineReplicas = at.Replicas, at.InSync, at.Offline
	// Empty rather than null, on which Kafka's Java client fails.
	p.EligibleLeaderReplicas, p.LastKnownELR = []int32{}, []int32{}
	if at.Leader == NoNode {
		p.ErrorCode = int16(LeaderNotAvailable)
	}
	return p
}
