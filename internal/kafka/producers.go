package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// initProducerID allocates an ID for an idempotent producer, or forwards the request of a
// transactional producer to the transaction coordinator. An idempotent producer that already has an
// ID gets a new ID instead of an epoch bump. The two are equivalent, as both restart at sequence 0.
func initProducerID(ctx context.Context, c *conn, req *kmsg.InitProducerIDRequest) kmsg.Response {
	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	if req.TransactionalID != nil {
		if err := c.authorizeTransaction(ctx, req.TransactionalID); err != nil {
			resp.ErrorCode = int16(c.code(err))
			return resp
		}
		return c.forwardToTxnCoordinator(ctx, req)
	}
	id, err := int64(-1), c.authorizeProduce(ctx)
	if err == nil {
		id, err = c.server.backend.NewProducerID(ctx)
	}
	if err != nil {
		resp.ErrorCode = int16(c.code(err))
		return resp
	}
	resp.ProducerID, resp.ProducerEpoch = id, 0
	return resp
}

// describeProducers returns the idempotent producers known to the leaders of partitions (KIP-664).
func describeProducers(ctx context.Context, c *conn, req *kmsg.DescribeProducersRequest) kmsg.Response {
	if field, ok := tableapi.Field(&req.UnknownTags); ok {
		return describeRows(ctx, c, field)
	}
	if id, ok := eraseapi.Field(&req.UnknownTags); ok {
		resp, err := c.pollErasure(ctx, id)
		if err != nil {
			return c.extensionError(err)
		}
		return resp
	}
	resp := kmsg.NewPtrDescribeProducersResponse()
	seen := make(map[kafkatype.TopicPartition]struct{})
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewDescribeProducersResponseTopic()
		out.Topic = t.Topic
		topic := c.server.backend.Topic(t.Topic)
		for _, n := range t.Partitions {
			if !first(seen, kafkatype.TopicPartition{Topic: t.Topic, Partition: n}) {
				continue
			}
			o := kmsg.NewDescribeProducersResponseTopicPartition()
			o.Partition = n
			var list []kafkatype.ProducerState
			err := denied.of(i)
			if err == nil {
				list, err = c.producers(ctx, topic, n)
			}
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			for _, p := range list {
				a := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
				a.ProducerID, a.ProducerEpoch, a.LastSequence, a.LastTimestamp = p.ID, int32(p.Epoch), p.LastSequence, p.LastTimestamp
				a.CoordinatorEpoch, a.CurrentTxnStartOffset = p.CoordinatorEpoch, int64(p.TransactionStart)
				o.ActiveProducers = append(o.ActiveProducers, a)
			}
			out.Partitions = append(out.Partitions, o)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) producers(ctx context.Context, t Topic, partition int32) ([]kafkatype.ProducerState, error) {
	if t == nil {
		return nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "topic does not exist")
	}
	at, err := c.leading(t, partition, noEpoch)
	if err != nil {
		return nil, err
	}
	return at.Replica.Producers(ctx)
}
