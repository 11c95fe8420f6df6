package peer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// ProduceRequest is a batch to send to a partition's leader.
type ProduceRequest struct {
	PartitionRef
	// Batch is a single sealed RecordBatch. It is sent unmodified.
	Batch []byte
	// Timeout is how long the leader may wait for its followers (timeout.ms). Zero selects
	// Config.Timeout.
	Timeout time.Duration
	// Leader selects acks=1 instead of acks=all, so that min.insync.replicas does not apply. In
	// both cases, leat responds once a quorum has the batch.
	Leader bool
	// TransactionalID is the producer's transactional ID, or empty outside a transaction.
	TransactionalID string
	// Conditions holds the read conditions of an Update, whose transaction already includes the
	// partition; see wire.Update.
	Conditions []byte
}

// Produced is the result of a successful Produce.
type Produced struct {
	// BaseOffset is the offset of the first record. A retry of an idempotent batch returns the
	// original offset.
	BaseOffset base.Offset
	// LogAppendTime is the timestamp assigned to all records, in Unix milliseconds, or -1 if they
	// kept their own.
	LogAppendTime int64
	LogStart      base.Offset
}

// ProduceCall is a Produce request that has been started.
type ProduceCall struct {
	call *Call
	node base.NodeID
	tp   PartitionRef
}

// Produce sends a batch to the leader and blocks until a quorum has stored it. The error is an
// *Error or an error from Call.Wait. Sent reports whether the batch may have been stored despite
// the error.
func (p *Pool) Produce(ctx context.Context, id base.NodeID, r ProduceRequest) (Produced, error) {
	c, err := p.StartProduce(ctx, id, r)
	if err != nil {
		return Produced{}, err
	}
	return c.Wait(ctx)
}

// StartProduce is like Start, for a Produce request. Requests for a partition are sent in the order
// in which they were started. The batch must not be modified until Wait returns.
func (p *Pool) StartProduce(ctx context.Context, id base.NodeID, r ProduceRequest) (*ProduceCall, error) {
	if err := r.validate(); err != nil {
		return nil, err
	}
	if len(r.Batch) == 0 {
		return nil, fmt.Errorf("%w: empty batch for topic %q partition %d", ErrInvalidRequest, r.label(), r.Partition)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, millis32(cmp.Or(r.Timeout, p.cfg.Timeout).Milliseconds())
	if r.Leader {
		req.Acks = 1
	}
	if r.TransactionalID != "" {
		req.TransactionID = &r.TransactionalID
		wire.Update(req, r.Conditions)
	}
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: r.Topic, TopicID: r.TopicID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: r.Partition, Records: r.Batch}}}}
	call, err := p.Start(ctx, id, req)
	if err != nil {
		return nil, err
	}
	return &ProduceCall{call: call, node: id, tp: r.PartitionRef}, nil
}

// Done returns a channel that is closed once Wait no longer blocks.
func (c *ProduceCall) Done() <-chan struct{} { return c.call.Done() }

// Wait returns the result, as Produce does. If ctx is done before the batch is sent, it is never
// sent. If ctx is done afterwards, the outcome is unknown.
func (c *ProduceCall) Wait(ctx context.Context) (Produced, error) {
	response, err := c.call.Wait(ctx)
	if err != nil {
		return Produced{}, err
	}
	resp := response.(*kmsg.ProduceResponse)
	from := responseErrors{c.node, kmsg.Produce}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].Partition != c.tp.Partition {
		return Produced{}, from.missingPartition(&c.tp)
	}
	o := &resp.Topics[0].Partitions[0]
	if o.ErrorCode != 0 {
		err := from.partition(&c.tp, o.ErrorCode, o.ErrorMessage, o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch)
		err.(*Error).DiskFull = wire.DiskFullOf(o)
		return Produced{}, err
	}
	if o.BaseOffset < 0 {
		return Produced{}, fmt.Errorf("%w: node %d stored a batch of topic %q partition %d at offset %d", ErrMalformed, c.node, c.tp.label(), c.tp.Partition, o.BaseOffset)
	}
	return Produced{BaseOffset: base.Offset(o.BaseOffset), LogAppendTime: o.LogAppendTime, LogStart: base.Offset(o.LogStartOffset)}, nil
}
