package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// offsetForLeaderEpoch returns the end offsets of leader epochs (KIP-320).
func offsetForLeaderEpoch(ctx context.Context, c *conn, req *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	var lead leads
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewOffsetForLeaderEpochResponseTopic()
		out.Topic = t.Topic
		topic := c.server.backend.Topic(t.Topic)
		for j := range t.Partitions {
			p := &t.Partitions[j]
			o := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			o.Partition, o.EndOffset, o.LeaderEpoch = p.Partition, -1, -1
			out.Partitions = append(out.Partitions, o)
			var at Location
			err := error(&Error{Code: UnknownTopicOrPartition, Text: "topic does not exist"})
			if denied.of(i) != nil {
				err = denied.of(i)
			} else if topic != nil {
				at, err = c.leading(topic, p.Partition, p.CurrentLeaderEpoch)
			}
			lead.add(i, j, at, err)
		}
		resp.Topics = append(resp.Topics, out)
	}
	lead.wait(ctx, c.server.backend)
	for _, one := range lead.all {
		o := &resp.Topics[one.topic].Partitions[one.partition]
		err := one.err
		// A future epoch has no end offset; the client must have seen a different log.
		asked := base.LeaderEpoch(req.Topics[one.topic].Partitions[one.partition].LeaderEpoch)
		if err == nil && asked <= one.at.Epoch {
			epoch, end, failed := one.at.Replica.EpochEnd(asked)
			o.LeaderEpoch, o.EndOffset, err = int32(epoch), int64(end), failed
		}
		o.ErrorCode = int16(c.code(err))
	}
	return resp
}
