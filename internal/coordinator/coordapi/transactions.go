package coordapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/wire"
)

// Transactions serves Kafka's transaction APIs with a transaction coordinator. It implements
// kafka.Transactions.
type Transactions struct {
	// Coordinator returns this node's coordinator, or nil if there are no transactions yet and
	// create is false.
	Coordinator func(ctx context.Context, create bool) (*txn.Coordinator, error)
	// GroupPartition returns a group's partition of __consumer_offsets.
	GroupPartition func(ctx context.Context, group string) (int32, error)
	// Engine finds the coordinator of a transactional id, and writes markers without consulting that
	// coordinator.
	Engine interface {
		TransactionCoordinatorOf(ctx context.Context, id string) (node int32, err error)
		Admit(ctx context.Context, req *txn.AddRequest, here func(ctx context.Context, req *txn.AddRequest) error) error
		WriteMarkers(ctx context.Context, list []txn.Markers) [][]error
	}
	// HoldCommits pauses or resumes commits.
	HoldCommits func(ctx context.Context, on bool) error
	Code        func(error) kafkatype.Code
}

var _ kafka.Transactions = (*Transactions)(nil)

// CoordinatorOf implements kafka.Transactions.
func (t *Transactions) CoordinatorOf(ctx context.Context, id string) (int32, error) {
	return t.Engine.TransactionCoordinatorOf(ctx, id)
}

// Hold implements kafka.Transactions.
func (t *Transactions) Hold(ctx context.Context, on bool) error {
	return t.HoldCommits(ctx, on)
}

// Serve implements kafka.Transactions.
func (t *Transactions) Serve(ctx context.Context, c kafka.Client, req kmsg.Request) kmsg.Response {
	switch req := req.(type) {
	case *kmsg.InitProducerIDRequest:
		return t.init(ctx, c, req)
	case *kmsg.AddPartitionsToTxnRequest:
		return t.addPartitions(ctx, c, req)
	case *kmsg.AddOffsetsToTxnRequest:
		return t.addOffsets(ctx, c, req)
	case *kmsg.EndTxnRequest:
		return t.end(ctx, c, req)
	case *kmsg.WriteTxnMarkersRequest:
		return t.writeMarkers(ctx, req)
	case *kmsg.DescribeTransactionsRequest:
		return t.describe(ctx, req)
	case *kmsg.ListTransactionsRequest:
		return t.list(ctx, req)
	}
	return req.ResponseKind() // unreachable: the API is not advertised
}

// errorCode returns the error code for err. API versions that predate PRODUCER_FENCED get
// INVALID_PRODUCER_EPOCH instead.
func (t *Transactions) errorCode(err error, knowsFenced bool) int16 {
	code := t.Code(err)
	if code == kafkatype.ProducerFenced && !knowsFenced {
		code = kafkatype.InvalidProducerEpoch
	}
	return int16(code)
}

func (t *Transactions) init(ctx context.Context, c kafka.Client, req *kmsg.InitProducerIDRequest) kmsg.Response {
	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	request := txn.InitRequest{TransactionalID: wire.String(req.TransactionalID), Timeout: time.Duration(req.TransactionTimeoutMillis) * time.Millisecond}
	if req.ProducerID != -1 || req.ProducerEpoch != -1 {
		request.Expected = &txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	}
	co, err := t.Coordinator(ctx, true)
	var p txn.Producer
	if err == nil {
		err = unlessAbandoned(c, func(a base.Arrival) (err error) {
			request.Arrival = a
			p, err = co.InitProducerID(ctx, request)
			return err
		})
	}
	switch {
	case errors.Is(err, txn.ErrLate):
		return nil
	case err != nil:
		resp.ErrorCode = t.errorCode(err, req.Version >= 4)
	default:
		resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
	}
	return resp
}

// add adds partitions to a transaction. It does not create the coordinator; only InitProducerID
// does.
func (t *Transactions) add(ctx context.Context, c kafka.Client, id string, p txn.Producer, partitions []base.TopicPartition) error {
	co, err := t.Coordinator(ctx, false)
	if err != nil {
		return err
	}
	if co == nil {
		return unknownID(id, p)
	}
	return unlessAbandoned(c, func(a base.Arrival) error {
		return co.AddPartitions(ctx, txn.AddRequest{TransactionalID: id, Producer: p, Partitions: partitions, Arrival: a})
	})
}

// unknownID returns the error for a producer when no coordinator has been created yet.
func unknownID(id string, p txn.Producer) error {
	return &txn.TransactionError{TransactionalID: id, Producer: &p, State: txn.StateDead, Err: txn.ErrIDMapping}
}

func (t *Transactions) addPartitions(ctx context.Context, c kafka.Client, req *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	var partitions []base.TopicPartition
	for _, topic := range req.Topics {
		for _, n := range topic.Partitions {
			partitions = append(partitions, base.TopicPartition{Topic: topic.Topic, Partition: n})
		}
	}
	p := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	var err error
	if asked, add := wire.Admits(req); asked {
		err = t.admitHere(ctx, &txn.AddRequest{TransactionalID: req.TransactionalID, Producer: p, Partitions: partitions, TV2: add})
	} else {
		err = t.add(ctx, c, req.TransactionalID, p, partitions)
	}
	if errors.Is(err, txn.ErrLate) {
		return nil
	}
	code := t.errorCode(err, req.Version >= 2)
	for _, topic := range req.Topics {
		o := kmsg.NewAddPartitionsToTxnResponseTopic()
		o.Topic = topic.Topic
		for _, n := range topic.Partitions {
			p := kmsg.NewAddPartitionsToTxnResponseTopicPartition()
			p.Partition, p.ErrorCode = n, code
			o.Partitions = append(o.Partitions, p)
		}
		resp.Topics = append(resp.Topics, o)
	}
	return resp
}

func (t *Transactions) addOffsets(ctx context.Context, c kafka.Client, req *kmsg.AddOffsetsToTxnRequest) kmsg.Response {
	resp := kmsg.NewPtrAddOffsetsToTxnResponse()
	n, err := t.GroupPartition(ctx, req.Group)
	if err == nil {
		err = t.add(ctx, c, req.TransactionalID, txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, offsetsOf(n))
	}
	if errors.Is(err, txn.ErrLate) {
		return nil
	}
	resp.ErrorCode = t.errorCode(err, req.Version >= 2)
	return resp
}

func offsetsOf(partition int32) []base.TopicPartition {
	return []base.TopicPartition{{Topic: eventloop.OffsetsTopic, Partition: partition}}
}

func (t *Transactions) end(ctx context.Context, c kafka.Client, req *kmsg.EndTxnRequest) kmsg.Response {
	resp := kmsg.NewPtrEndTxnResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	p := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	co, err := t.Coordinator(ctx, false)
	if err == nil && co == nil {
		err = unknownID(req.TransactionalID, p)
	}
	if err == nil {
		end := txn.EndRequest{TransactionalID: req.TransactionalID, Producer: p, Commit: req.Commit, TV2: req.Version >= 5, Settle: wire.Settles(req)}
		err = unlessAbandoned(c, func(a base.Arrival) (err error) {
			end.Arrival = a
			p, err = co.End(ctx, end)
			return err
		})
	}
	switch {
	case errors.Is(err, txn.ErrLate):
		return nil
	case err != nil:
		resp.ErrorCode = t.errorCode(err, req.Version >= 2)
	default:
		resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
	}
	return resp
}

// writeMarkers handles WriteTxnMarkers, sent by coordinators on other nodes and by administrators
// who end a hanging transaction.
func (t *Transactions) writeMarkers(ctx context.Context, req *kmsg.WriteTxnMarkersRequest) kmsg.Response {
	resp := kmsg.NewPtrWriteTxnMarkersResponse()
	list := make([]txn.Markers, len(req.Markers))
	for i, m := range req.Markers {
		list[i] = txn.Markers{Producer: txn.Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch}, CoordinatorEpoch: m.CoordinatorEpoch,
			Commit: m.Committed, TV2: m.TransactionVersion >= 2}
		for _, topic := range m.Topics {
			for _, n := range topic.Partitions {
				list[i].Partitions = append(list[i].Partitions, base.TopicPartition{Topic: topic.Topic, Partition: n})
			}
		}
	}
	results := t.Engine.WriteMarkers(ctx, list)
	for i, m := range req.Markers {
		o := kmsg.NewWriteTxnMarkersResponseMarker()
		o.ProducerID = m.ProducerID
		left := results[i]
		for _, topic := range m.Topics {
			ot := kmsg.NewWriteTxnMarkersResponseMarkerTopic()
			ot.Topic = topic.Topic
			for _, n := range topic.Partitions {
				p := kmsg.NewWriteTxnMarkersResponseMarkerTopicPartition()
				p.Partition, p.ErrorCode = n, int16(t.Code(left[0]))
				left = left[1:]
				ot.Partitions = append(ot.Partitions, p)
			}
			o.Topics = append(o.Topics, ot)
		}
		resp.Markers = append(resp.Markers, o)
	}
	return resp
}

func (t *Transactions) describe(ctx context.Context, req *kmsg.DescribeTransactionsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeTransactionsResponse()
	co, err := t.Coordinator(ctx, false)
	ids := distinct(slices.Clone(req.TransactionalIDs))
	resp.TransactionStates = make([]kmsg.DescribeTransactionsResponseTransactionState, len(ids))
	fanout.Each(len(ids), func(i int) {
		o, id := kmsg.NewDescribeTransactionsResponseTransactionState(), ids[i]
		o.TransactionalID, o.StartTimestamp, o.ProducerID, o.ProducerEpoch = id, -1, -1, -1
		var d txn.Description
		failed := err
		if failed == nil && co == nil {
			failed = fmt.Errorf("transactional id %q: %w", id, txn.ErrNotFound)
		} else if failed == nil {
			d, failed = co.Describe(ctx, id)
		}
		o.ErrorCode = t.errorCode(failed, true)
		if failed == nil {
			o.State, o.TimeoutMillis, o.ProducerID, o.ProducerEpoch = d.State.String(), int32(d.Timeout.Milliseconds()), d.Producer.ID, d.Producer.Epoch
			if !d.Started.IsZero() {
				o.StartTimestamp = d.Started.UnixMilli()
			}
			for _, p := range d.Partitions {
				if n := len(o.Topics); n == 0 || o.Topics[n-1].Topic != p.Topic {
					topic := kmsg.NewDescribeTransactionsResponseTransactionStateTopic()
					topic.Topic = p.Topic
					o.Topics = append(o.Topics, topic)
				}
				last := &o.Topics[len(o.Topics)-1]
				last.Partitions = append(last.Partitions, p.Partition)
			}
		}
		resp.TransactionStates[i] = o
	})
	return resp
}

func (t *Transactions) list(ctx context.Context, req *kmsg.ListTransactionsRequest) kmsg.Response {
	resp := kmsg.NewPtrListTransactionsResponse()
	co, err := t.Coordinator(ctx, false)
	if co == nil || err != nil {
		resp.ErrorCode = t.errorCode(err, true)
		return resp
	}
	filter := txn.ListFilter{States: req.StateFilters, ProducerIDs: req.ProducerIDFilters, Pattern: wire.String(req.TransactionalIDPattern)}
	if req.DurationFilterMillis >= 0 {
		longer := time.Duration(req.DurationFilterMillis) * time.Millisecond
		filter.LongerThan = &longer
	}
	found, err := co.List(ctx, filter)
	resp.ErrorCode, resp.UnknownStateFilters = t.errorCode(err, true), found.UnknownStates
	for _, d := range found.Transactions {
		o := kmsg.NewListTransactionsResponseTransactionState()
		o.TransactionalID, o.ProducerID, o.TransactionState = d.TransactionalID, d.Producer.ID, d.State.String()
		resp.TransactionStates = append(resp.TransactionStates, o)
	}
	return resp
}

// Admit implements kafka.Transactions.
func (t *Transactions) Admit(ctx context.Context, p kafka.TransactionalProducer, add bool, partitions []kafkatype.TopicPartition) error {
	list := make([]base.TopicPartition, len(partitions))
	for i, one := range partitions {
		list[i] = base.TopicPartition(one)
	}
	return t.Engine.Admit(ctx, &txn.AddRequest{TransactionalID: p.TransactionalID, Producer: txn.Producer{ID: p.ProducerID, Epoch: p.Epoch}, Partitions: list, TV2: add}, t.admitHere)
}

// admitHere implements Admit with this node's coordinator.
func (t *Transactions) admitHere(ctx context.Context, req *txn.AddRequest) error {
	co, err := t.Coordinator(ctx, false)
	switch {
	case err != nil:
		return err
	case co == nil:
		return unknownID(req.TransactionalID, req.Producer)
	case req.TV2:
		return co.AddPartitionsPlaced(ctx, *req)
	}
	missing, err := co.Verify(ctx, *req)
	if err == nil && len(missing) > 0 {
		err = &kafkatype.Error{Code: kafkatype.TransactionAbortable,
			Text: fmt.Sprintf("transactional id %q: partition %d of topic %q is not part of the transaction: abort it and begin a new one", req.TransactionalID, missing[0].Partition, missing[0].Topic)}
	}
	return err
}

// AdmitOffsets is like Admit for a group's partition of __consumer_offsets. It retries while the
// producer's previous transaction is still ending there, and calls look before each attempt.
func (t *Transactions) AdmitOffsets(ctx context.Context, clock base.Clock, partition int32, req *kmsg.TxnOffsetCommitRequest, look func()) error {
	request := &txn.AddRequest{TransactionalID: req.TransactionalID, Producer: txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
		Partitions: offsetsOf(partition), TV2: req.Version >= 5}
	return eventloop.AfterLastTransaction(ctx, clock, func(err error) bool { return errors.Is(err, txn.ErrConcurrent) }, func() error {
		look()
		return t.Engine.Admit(ctx, request, t.admitHere)
	})
}
