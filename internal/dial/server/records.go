package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

func (s *Server) handleRecords() {
	onPartition(s, protocol.DescribePartition, aclDescribe, func(c *call, p *catalog.Partition, _ none) (engine.Info, error) {
		return p.At.Info(c.Ctx)
	})
	onPartition(s, protocol.Bounds, aclDescribe, func(c *call, p *catalog.Partition, _ none) (r protocol.OffsetRange, err error) {
		r.Low, r.High, err = p.At.LeaderBounds(c.Ctx)
		return r, err
	})
	onPartition(s, protocol.StableEnd, aclDescribe, func(c *call, p *catalog.Partition, _ none) (base.Offset, error) {
		return p.At.StableEnd(c.Ctx)
	})
	onPartition(s, protocol.OffsetForTime, aclDescribe, func(c *call, p *catalog.Partition, ms int64) (r protocol.TimedOffset, err error) {
		if err = c.Reserve(protocol.FetchBytesMax); err == nil { // it reads a batch
			r.Offset, r.Time, err = p.At.OffsetForTime(c.Ctx, ms)
		}
		return r, err
	})
	onPartition(s, protocol.CountRecords, aclDescribe, func(c *call, p *catalog.Partition, q protocol.CountRequest) (int64, error) {
		if q.From < 0 || q.From > q.To {
			return 0, protocol.ErrMalformed
		}
		return p.At.CountRecords(c.Ctx, q.From, q.To, q.Committed)
	})
	onPartition(s, protocol.DeleteRecords, aclDelete, func(c *call, p *catalog.Partition, before base.Offset) (none, error) {
		return none{}, c.Operator.DeleteRecords(c.Ctx, p, before)
	})
	handle(s, protocol.ProducerIDs, func(c *call, _ *none) (int64, error) {
		if err := c.Conn.AuthorizeProduce(c.Ctx); err != nil {
			return 0, err
		}
		return c.Engine.ReserveProducerIDs(c.Ctx)
	})
	handle(s, protocol.Append, (*call).append)
	handle(s, protocol.AwaitAppend, (*call).awaitAppend)
	handle(s, protocol.OpenFeed, (*call).openFeed)
	handle(s, protocol.Fetch, (*call).fetch)
	onPartition(s, protocol.Verify, aclRead, (*call).verify)
}

// batchBytes is the memory for a batch's engine.Append and its result.
const batchBytes = 512

// prepare authorizes and validates a batch. commit is nil for the batch of a producer.
func (c *call) prepare(ref protocol.Ref, batch []byte, commit *protocol.CommitRequest) (*engine.Append, *catalog.Partition, error) {
	p, err := c.partition(aclWrite, ref)
	if err != nil {
		return nil, nil, err
	}
	if p.Topic.Config().Aggregate && !c.isByAggregate(commit) {
		return nil, nil, &engine.InvalidRecordError{Topic: p.Topic.Name, Rule: aggregatestate.RuleReadOnly}
	}
	if p.Topic.HasStreams() && !readsStream(commit, ref) {
		return nil, nil, &engine.InvalidRecordError{Topic: p.Topic.Name, Rule: streamkey.RuleOnlyAppend}
	}
	rows := &rowChecker{ctx: c.Ctx, in: p.At}
	a, err := c.Conn.Prepare(c.Ctx, ref.Topic, ref.Partition, rows, batch)
	switch large, tooLarge := errors.AsType[*recordbatch.TooLargeError](err); {
	case tooLarge:
		err = &produce.RecordTooLargeError{Topic: p.Topic.Name, Bytes: large.Size, Limit: large.Limit, Setting: "max.message.bytes"}
	case err != nil:
		err = cmp.Or[error](p.Topic.Err(), c.Ctx.Err(), rows.err, &engine.InvalidRecordError{Topic: p.Topic.Name, Rule: err.Error()})
	case a.Header.IsTransactional():
		err = malformed("batch belongs to a Kafka transaction")
	case len(a.Batch) > len(batch): // by the topic's compression
		err = c.Charge(len(a.Batch))
	}
	return &engine.Append{Append: a, To: p.At, AcksAll: true}, p, err
}

// rowChecker implements kafkatype.RowChecker.
type rowChecker struct {
	ctx context.Context
	in  engine.Partition
	err error
}

func (r *rowChecker) HasRow(key []byte) (ok bool, _ error) {
	_, ok, r.err = r.in.Row(r.ctx, key)
	return ok, r.err
}

// pendingBatches has the results of the batches that wait for their leaders, by their index in the request.
type pendingBatches map[int]chan protocol.Stored

func (c *call) append(q *protocol.AppendRequest) ([]protocol.Stored, error) {
	if err := c.Charge(len(q.Batches) * batchBytes); err != nil {
		return nil, err
	}
	defer c.Frame.Memory.Release()
	results, all := make([]protocol.Stored, len(q.Batches)), make([]*engine.Append, len(q.Batches))
	var valid []*engine.Append
	size := 0
	for i, b := range q.Batches {
		all[i], _, results[i].Err = c.prepare(b.In, b.Arg, nil)
		if results[i].Err == nil {
			valid, size = append(valid, all[i]), size+len(b.Arg)
		}
	}
	for _, a := range valid {
		a.AcksAll = q.AcksAll
		if size < cap(c.Frame.Bytes)/4*3 { // the tail cache would keep the whole frame for it
			a.Batch = bytes.Clone(a.Batch)
		} else {
			a.Memory = c.Frame.Memory
		}
	}
	if len(valid) > 0 {
		if err := c.Engine.Append(valid, storetype.AppendHooks{Enqueued: c.PassLane}); err != nil {
			return nil, err
		}
	}
	pending := make(pendingBatches)
	for i, a := range all {
		if results[i].Err != nil {
			continue
		}
		results[i] = storedOf(a)
		if a.Wait != nil {
			result := make(chan protocol.Stored, 1)
			pending[i] = result
			a.Memory.Hold()
			c.Go(func() {
				defer a.Memory.Release()
				a.Finish()
				result <- storedOf(a)
			})
		}
	}
	if len(pending) > 0 {
		c.Keep(pending, nil)
	}
	return results, nil
}

func storedOf(a *engine.Append) protocol.Stored {
	return protocol.Stored{Offset: a.BaseOffset, Timestamp: a.Header.MaxTimestamp, Duplicate: a.Duplicate, Pending: a.Wait != nil, Err: a.Err}
}

func (c *call) awaitAppend(q *protocol.PendingBatch) (none protocol.Stored, _ error) {
	pending, _ := c.Kept(q.Call).(pendingBatches)
	if pending[q.Index] == nil {
		return none, malformed("batch %d of call %d is not pending", q.Index, q.Call)
	}
	select {
	case result := <-pending[q.Index]:
		return result, nil
	case <-c.Ctx.Done():
		return none, c.Ctx.Err()
	}
}
