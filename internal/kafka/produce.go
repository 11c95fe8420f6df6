package kafka

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamcopy"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

const (
	// produceVersionMin is the first version with v2 record batches. Older versions are rejected,
	// but still advertised because clients infer features from them.
	produceVersionMin = 3
	// produceVersionZstd is the first version in which zstd is allowed (KIP-110).
	produceVersionZstd = 7
	// produceVersionLeader is the first version in which a non-leader returns the current leader
	// and its endpoint (KIP-951).
	produceVersionLeader = 10
	// produceVersionIDs is the first version with topic IDs (KIP-516).
	produceVersionIDs = 13
	// Batches are stored in their frame's buffer if they fill at least this fraction of it.
	// Otherwise they are copied, so that small batches do not pin a large buffer.
	frameKeptNum, frameKeptDen = 3, 4
	// recordErrorsMax caps the record errors in a Produce response. Otherwise a few request bytes
	// could expand to a hundred response bytes.
	recordErrorsMax = 10_000
)

// produced is the state and result of one partition in a Produce request.
type produced struct {
	of        kafkatype.TopicPartition
	partition *kmsg.ProduceResponseTopicPartition
	append    *kafkatype.Append // nil if the batch was rejected before the append
	grown     int64             // bytes acquired from Server.recompressed
	first     sequenceKey       // not 0 if conn.firsts tracks the batch
}

// produce appends the batches of a Produce request. It returns once they are ordered relative to
// later requests. When they are durable, the response is sent and f's memory is released.
func (c *conn) produce(r *request, req *kmsg.ProduceRequest, f frame) error {
	resp, all := c.prepareProduce(req)
	release := func() {
		c.requests.release(f.held)
		for i := range all {
			c.server.recompressed.release(all[i].grown)
		}
	}
	handed := false
	defer func() {
		if !handed {
			release()
		}
	}()
	c.admitTransactions(c.ctx, req, all)
	appends, memory := c.appendsOf(req, all, f)
	c.endProduce(r, req.Acks, &f)
	a := &response{done: memory.Release} // the response has strings that alias the frame
	var failed error
	a.build = func() net.Buffers {
		ok := c.finishProduce(req.Version, all, failed)
		a.failed = !ok
		c.addEndpoints(resp)
		if req.Acks == 0 {
			if !ok {
				return nil // with acks=0, only a disconnect can signal the failure
			}
			return net.Buffers{}
		}
		return r.encode(resp)
	}
	if len(appends) == 0 {
		if err := c.send(r, a); err != nil {
			return err
		}
		return c.pipeline.awaitResponses(c.ctx) // the frame counts against the budget until then
	}
	var users atomic.Int32 // references to the frame, which hold its budget: the append and the response
	users.Store(2)
	end := func() {
		if users.Add(-1) == 0 {
			release()
			c.pipeline.appendEnds(f.held)
		}
	}
	a.done = func() {
		memory.Release()
		end()
	}
	a.pending.Store(true)
	if err := c.send(r, a); err != nil {
		return err
	}
	enqueued := make(chan struct{})
	hooks := storetype.AppendHooks{Enqueued: func() { close(enqueued) }}
	memory.Hold()
	timeout := max(time.Duration(req.TimeoutMillis)*time.Millisecond, 0)
	handed = true
	c.pipeline.appendBegins(f.held)
	c.wg.Go(func() {
		goroutine.GrowStack()
		failed = c.server.backend.Append(c.ctx, appends, timeout, hooks)
		memory.Release()
		end()
		a.pending.Store(false)
		c.flush()
	})
	<-enqueued
	return c.pipeline.awaitAppends(c.ctx)
}

// appendsOf returns a request's appends and its frame's memory. The batches stay in the frame if
// they fill most of it.
func (c *conn) appendsOf(req *kmsg.ProduceRequest, all []produced, f frame) ([]*kafkatype.Append, *storetype.Memory) {
	appends, bytes := make([]*kafkatype.Append, 0, len(all)), 0
	for _, one := range all {
		if one.append != nil {
			one.append.AcksAll = req.Acks == -1
			appends = append(appends, one.append)
			bytes += len(one.append.Batch)
		}
	}
	memory := f.memory()
	for _, a := range appends {
		if bytes < cap(f.bytes)/frameKeptDen*frameKeptNum {
			a.Batch = append([]byte(nil), a.Batch...)
		} else {
			a.Memory = memory
		}
	}
	return appends, memory
}

// memory returns a reference-counted handle that returns the frame's buffer to the pool, or
// nil if the buffer is not pooled.
func (f *frame) memory() *storetype.Memory {
	if f.pooled == nil {
		return nil
	}
	return storetype.NewMemory(f.pooled.Free)
}

// addEndpoints adds the endpoints of the leaders named in the response (KIP-951).
func (c *conn) addEndpoints(resp *kmsg.ProduceResponse) {
	var leaders map[int32]struct{}
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			if id := resp.Topics[i].Partitions[j].CurrentLeader.LeaderID; id != kafkatype.NoNode {
				if leaders == nil {
					leaders = make(map[int32]struct{})
				}
				leaders[id] = struct{}{}
			}
		}
	}
	for _, n := range c.endpoints(leaders) {
		b := kmsg.NewProduceResponseBroker()
		b.NodeID, b.Host, b.Port, b.Rack = n.ID, n.Host, n.Port, rackOf(&n)
		resp.Brokers = append(resp.Brokers, b)
	}
}

// finishProduce fills in the result of each batch and reports whether all succeeded.
func (c *conn) finishProduce(version int16, all []produced, failed error) bool {
	ok := true
	for _, one := range all {
		p := one.partition
		if a := one.append; a != nil {
			err := failed
			if err == nil {
				err = a.Err
			}
			if err != nil {
				c.rejectBatch(version, p, fmt.Errorf("partition %d: %w", p.Partition, err))
			} else {
				p.BaseOffset = int64(a.BaseOffset)
				p.LogStartOffset = int64(a.Replica.LogStart())
				if a.Header.TimestampType() == recordbatch.LogAppendTime {
					p.LogAppendTime = a.Header.MaxTimestamp
				}
			}
		}
		if one.first != 0 {
			c.firsts.finish(one.first, kafkatype.Code(p.ErrorCode))
		}
		ok = ok && p.ErrorCode == 0
	}
	return ok
}

// prepareProduce validates the batches of a request and records failures in the response.
func (c *conn) prepareProduce(req *kmsg.ProduceRequest) (*kmsg.ProduceResponse, []produced) {
	resp := kmsg.NewPtrProduceResponse()
	var all []produced
	rejected := c.authorizeTransaction(c.ctx, req.TransactionID)
	errorsLeft := recordErrorsMax
	resp.Topics = make([]kmsg.ProduceResponseTopic, len(req.Topics))
	denied := c.authorizeTopics(c.ctx, kmsg.ACLOperationWrite, len(req.Topics), func(i int) string {
		if req.Version >= produceVersionIDs {
			return c.topicName(req.Topics[i].TopicID)
		}
		return req.Topics[i].Topic
	})
	for i := range req.Topics {
		t := &req.Topics[i]
		out := &resp.Topics[i]
		out.Topic, out.TopicID = t.Topic, t.TopicID
		out.Partitions = make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))
		topic, code := c.produceTopic(req, t)
		if denied.of(i) != nil {
			code = kafkatype.TopicAuthorizationFailed
		}
		if rejected != nil {
			code = c.code(rejected)
		}
		for j := range t.Partitions {
			out.Partitions[j] = kmsg.NewProduceResponseTopicPartition()
			p := &out.Partitions[j]
			p.Partition = t.Partitions[j].Partition
			p.BaseOffset, p.LogAppendTime, p.LogStartOffset = -1, -1, -1
			one := produced{partition: p}
			if topic != nil {
				one.of = kafkatype.TopicPartition{Topic: topic.Name(), Partition: p.Partition}
			}
			if code != kafkatype.None {
				p.ErrorCode = int16(code)
			} else if err := c.prepare(&one, req, topic, &t.Partitions[j], errorsLeft); err != nil {
				c.rejectBatch(req.Version, p, err)
				errorsLeft = max(0, errorsLeft-len(p.ErrorRecords))
			}
			if err := c.orderAfterFirst(&one, req.Version, t, &t.Partitions[j]); err != nil {
				one.append = nil
				c.rejectBatch(req.Version, p, err)
			}
			all = append(all, one)
		}
	}
	return resp, all
}

// produceTopic resolves a topic of a request, or returns the error code for all of its partitions.
func (c *conn) produceTopic(req *kmsg.ProduceRequest, t *kmsg.ProduceRequestTopic) (Topic, kafkatype.Code) {
	switch {
	case req.Version < produceVersionMin:
		return nil, kafkatype.UnsupportedVersion
	case req.Acks < -1 || req.Acks > 1:
		return nil, kafkatype.InvalidRequiredAcks
	}
	var topic Topic
	missing := kafkatype.UnknownTopicOrPartition
	if req.Version >= produceVersionIDs {
		topic, missing = c.server.backend.TopicByID(t.TopicID), kafkatype.UnknownTopicID
	} else {
		topic = c.server.backend.Topic(t.Topic)
	}
	switch {
	case topic == nil:
		return nil, missing
	case topic.IsInternal():
		return nil, kafkatype.InvalidTopic
	}
	return topic, kafkatype.None
}

// rowChecker implements recordbatch.Limits.Rows.
type rowChecker struct{ kafkatype.Replica }

func (r rowChecker) HasRow(key []byte) (bool, error) {
	_, exists, err := r.Row(key)
	return exists, err
}

// errOneBatch corresponds to Kafka's InvalidRecordException for a partition without exactly one
// batch.
var errOneBatch = &recordbatch.InvalidRecordError{Record: recordbatch.NoRecord, Rule: "a Produce request must have exactly one batch per partition"}

var errAggregate = kafkatype.Errorf(kafkatype.PolicyViolation, "%s", aggregatestate.RuleReadOnly)

// isUpdate reports whether a request is subject to admitUpdate.
func isUpdate(req *kmsg.ProduceRequest) bool {
	_, tagged := wire.Updates(req)
	return tagged && req.TransactionID != nil
}

// prepare validates a partition's batch and converts it to its stored form. The error lists up to
// errorsLeft rejected records.
func (c *conn) prepare(one *produced, req *kmsg.ProduceRequest, t Topic, p *kmsg.ProduceRequestTopicPartition, errorsLeft int) error {
	at, err := c.leading(t, p.Partition, noEpoch)
	if err != nil {
		return err
	}
	h, err := soleBatch(p.Records)
	switch {
	case err != nil:
		return err
	case h.IsTransactional() && req.TransactionID == nil:
		return kafkatype.Errorf(kafkatype.TransactionalIDAuthorization, "a transactional batch requires a transactional ID in the request")
	case h.Codec() == recordbatch.Zstd && req.Version < produceVersionZstd:
		return &recordbatch.CodecError{Codec: h.Codec()}
	}
	rules := t.Rules()
	if rules.Aggregate && !isUpdate(req) {
		return errAggregate
	}
	rules.Limits.RefusedMax = errorsLeft
	rules.Limits.Placement.Partition = p.Partition
	if rules.Limits.Placement.Partitions > 1 {
		rules.Limits.Rows = rowChecker{at.Replica}
	}
	var mirrorTarget streamcopy.Rows
	if rules.Streams != nil && !isUpdate(req) {
		mirrorTarget = at.Replica
	}
	a, err := c.server.toStored(c.ctx, p.Records, h, &rules, mirrorTarget)
	if err != nil {
		return err
	}
	if grown := min(int64(len(a.Batch)-len(p.Records)), c.server.recompressed.total); grown > 0 {
		if !c.server.recompressed.try(grown) {
			return kafkatype.Errorf(kafkatype.RequestTimedOut, "not enough memory to recompress the batch to the topic's compression.type; retry")
		}
		one.grown = grown
	}
	a.Epoch = at.Epoch
	one.append = &kafkatype.Append{Replica: at.Replica, Append: a}
	return nil
}

// soleBatch returns the header of records, which must be exactly one batch.
func soleBatch(records []byte) (none recordbatch.Header, _ error) {
	if len(records) == 0 {
		return none, errOneBatch
	}
	switch _, rest, err := recordbatch.Next(records); {
	case err != nil:
		return none, err
	case len(rest) > 0:
		return none, errOneBatch
	}
	return recordbatch.ParseHeader(records)
}

// toStored validates a batch with the header h, and gives it the topic's compression and timestamp type.
// Unless mirrorTarget is nil, the batch must have copies of event streams for those rows.
func (s *Server) toStored(ctx context.Context, batch []byte, h recordbatch.Header, rules *Rules, mirrorTarget streamcopy.Rows) (none storetype.Append, err error) {
	codec := h.Codec()
	if rules.Recompress {
		codec = rules.Codec
	}
	recode := codec != h.Codec()
	if h.Codec() != recordbatch.None || recode {
		d, err := s.acquireDecompressor(ctx)
		if err != nil {
			return none, err
		}
		defer s.releaseDecompressor(d)
		rules.Limits.Decompressor = d
	}
	h, err = recordbatch.Validate(batch, rules.Limits)
	if err != nil {
		return none, err
	}
	var repeats map[base.Offset]bool
	if mirrorTarget != nil {
		repeats, err = findRepeats(batch, rules, mirrorTarget)
		if err != nil {
			return none, err
		}
	}
	if recode || len(repeats) > 0 {
		batch, err = rebuild(batch, &h, rules.Limits.Decompressor, codec, repeats)
		if err != nil {
			return none, err
		}
		if limit := rules.Limits.MaxBatchBytes; limit > 0 && len(batch) > limit {
			return none, &recordbatch.TooLargeError{Size: len(batch), Limit: limit}
		}
		batch = bytes.Clone(batch) // its buffer was sized for the decompressed records
	}
	if rules.Limits.LogAppendTime {
		recordbatch.SetLogAppendTime(batch, rules.AppendTime)
		recordbatch.Reseal(batch)
	}
	h, err = recordbatch.ParseHeader(batch)
	return storetype.Append{Batch: batch, Header: h, AheadMax: rules.AheadMax}, err
}

// rebuild re-encodes a batch with a codec, and with fillers in place of the records that findRepeats has returned.
func rebuild(batch []byte, h *recordbatch.Header, d *recordbatch.Decompressor, codec recordbatch.Codec, repeats map[base.Offset]bool) ([]byte, error) {
	var it recordbatch.Iterator
	if err := it.Reset(batch, d); err != nil {
		return nil, err
	}
	var b recordbatch.Builder
	b.Reset(nil)
	var headers []recordbatch.RecordHeader
	for it.Next() {
		rec := it.Record()
		var err error
		headers, err = rec.Headers(headers[:0])
		if err != nil {
			return nil, err
		}
		if repeats[rec.Offset] {
			err = appendFiller(&b, rec, headers)
		} else {
			err = b.Append(rec.Timestamp, rec.Key, rec.Value, headers)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := it.Err(); err != nil {
		return nil, err
	}
	return b.Finish(recordbatch.FinishOptions{Codec: codec, Transactional: h.IsTransactional(),
		ProducerID: h.ProducerID, ProducerEpoch: h.ProducerEpoch, BaseSequence: h.BaseSequence})
}

// rejectBatch records a batch's error in the partition's response.
func (c *conn) rejectBatch(version int16, p *kmsg.ProduceResponseTopicPartition, err error) {
	p.ErrorCode = int16(c.batchCode(err))
	text := err.Error()
	p.ErrorMessage = &text
	var rejected *recordbatch.RefusedError
	var invalid *recordbatch.InvalidRecordError
	name := func(record int, rule *string) {
		r := kmsg.NewProduceResponseTopicPartitionErrorRecord()
		r.RelativeOffset, r.ErrorMessage = int32(record), rule
		p.ErrorRecords = append(p.ErrorRecords, r)
	}
	if errors.As(err, &rejected) {
		for i := range rejected.Records {
			name(rejected.Records[i].Record, &rejected.Records[i].Rule)
		}
	} else if errors.As(err, &invalid) && invalid.Record != recordbatch.NoRecord {
		name(invalid.Record, &invalid.Rule)
	}
	if full, ok := errors.AsType[*storetype.DiskFullError](err); ok && full.Node != 0 { // for a node that has forwarded the batch
		wire.SetDiskFull(p, wire.DiskFull(*full))
	}
	var moved *kafkatype.NotLeaderError
	if version >= produceVersionLeader && errors.As(err, &moved) && moved.Leader != kafkatype.NoNode {
		p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = moved.Leader, moved.Epoch
	}
}
