package peer

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// AdmitRequest is a request from a partition leader to a transaction coordinator.
type AdmitRequest struct {
	TransactionalID string
	ProducerID      int64
	Epoch           int16
	Add             bool // add the partitions to the transaction, instead of verifying that it includes them
	Partitions      []TopicPartition
}

// Admit asks a transaction coordinator whether the producer's batches may be appended. A rejection
// is an *Error.
func (p *Pool) Admit(ctx context.Context, id base.NodeID, r AdmitRequest) error {
	get := func(i int) *TopicPartition { return &r.Partitions[i] }
	index, err := indexTopics(len(r.Partitions), get)
	if err == nil {
		err = index.needNames()
	}
	if err != nil {
		return err
	}
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = r.TransactionalID, r.ProducerID, r.Epoch
	wire.Admit(req, r.Add)
	for i := range index.topics {
		t := kmsg.NewAddPartitionsToTxnRequestTopic()
		t.Topic = index.topics[i].Topic
		for _, j := range index.topics[i].indexes {
			t.Partitions = append(t.Partitions, r.Partitions[j].Partition)
		}
		req.Topics = append(req.Topics, t)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return err
	}
	from := responseErrors{id, kmsg.AddPartitionsToTxn}
	fill := newPartitionMatcher(from, index, len(r.Partitions), get)
	var refused error
	for _, t := range answer.(*kmsg.AddPartitionsToTxnResponse).Topics {
		for _, o := range t.Partitions {
			if k := fill.place(t.Topic, [16]byte{}, o.Partition); k >= 0 && refused == nil {
				refused = from.partition(get(k), o.ErrorCode, nil, -1, -1)
			}
		}
	}
	if err := fill.done(); err != nil {
		return err
	}
	return refused
}

// Markers describes the markers that end a producer's transaction in a set of partitions.
type Markers struct {
	ProducerID       int64
	Epoch            int16
	CoordinatorEpoch int32
	Commit           bool
	Version          int8 // transaction.version
	Partitions       []TopicPartition
}

// WriteTxnMarkers asks a partition leader to write transaction markers. It returns an *Error or nil
// for each partition of each element of list.
func (p *Pool) WriteTxnMarkers(ctx context.Context, id base.NodeID, list []Markers) ([][]error, error) {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	indexes := make([]*topicIndex, len(list))
	for i := range list {
		m := &list[i]
		index, err := indexTopics(len(m.Partitions), func(k int) *TopicPartition { return &m.Partitions[k] })
		if err == nil {
			err = index.needNames()
		}
		if err != nil {
			return nil, err
		}
		indexes[i] = index
		o := kmsg.NewWriteTxnMarkersRequestMarker()
		o.ProducerID, o.ProducerEpoch, o.CoordinatorEpoch, o.Committed, o.TransactionVersion = m.ProducerID, m.Epoch, m.CoordinatorEpoch, m.Commit, m.Version
		for j := range index.topics {
			t := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
			t.Topic = index.topics[j].Topic
			for _, k := range index.topics[j].indexes {
				t.Partitions = append(t.Partitions, m.Partitions[k].Partition)
			}
			o.Topics = append(o.Topics, t)
		}
		req.Markers = append(req.Markers, o)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.WriteTxnMarkers}
	resp := answer.(*kmsg.WriteTxnMarkersResponse)
	if len(resp.Markers) != len(list) {
		return nil, fmt.Errorf("%w: response from node %d to %s has %d markers, not %d", ErrMalformed, id, from.api.Name(), len(resp.Markers), len(list))
	}
	out := make([][]error, len(list))
	for i := range list {
		m, o := &list[i], &resp.Markers[i]
		if o.ProducerID != m.ProducerID {
			return nil, fmt.Errorf("%w: response from node %d to %s is for producer %d, not %d", ErrMalformed, id, from.api.Name(), o.ProducerID, m.ProducerID)
		}
		get := func(k int) *TopicPartition { return &m.Partitions[k] }
		fill := newPartitionMatcher(from, indexes[i], len(m.Partitions), get)
		out[i] = make([]error, len(m.Partitions))
		for _, t := range o.Topics {
			for _, op := range t.Partitions {
				if k := fill.place(t.Topic, [16]byte{}, op.Partition); k >= 0 {
					out[i][k] = from.partition(get(k), op.ErrorCode, nil, -1, -1)
				}
			}
		}
		if err := fill.done(); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// InitProducer requests the next producer ID and epoch for a transactional ID from its coordinator.
// timeout is the transaction timeout, after which an open transaction is aborted.
func (p *Pool) InitProducer(ctx context.Context, id base.NodeID, transactionalID string, timeout time.Duration) (producerID int64, epoch int16, err error) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &transactionalID, millis32(timeout.Milliseconds())
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return 0, 0, err
	}
	resp := answer.(*kmsg.InitProducerIDResponse)
	return resp.ProducerID, resp.ProducerEpoch, responseErrors{id, kmsg.InitProducerID}.code(resp.ErrorCode, nil)
}

// EndRequest commits or aborts a producer's transaction.
type EndRequest struct {
	TransactionalID string
	ProducerID      int64
	Epoch           int16
	Commit          bool
	Settle          time.Duration // how long the coordinator waits for the markers before it responds
}

// EndTransaction asks a transaction coordinator to commit or abort a transaction. It returns the
// producer ID and epoch for the next transaction.
func (p *Pool) EndTransaction(ctx context.Context, id base.NodeID, r EndRequest) (producerID int64, epoch int16, err error) {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = r.TransactionalID, r.ProducerID, r.Epoch, r.Commit
	wire.Settle(req, r.Settle)
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return 0, 0, err
	}
	resp := answer.(*kmsg.EndTxnResponse)
	return resp.ProducerID, resp.ProducerEpoch, responseErrors{id, kmsg.EndTxn}.code(resp.ErrorCode, nil)
}

// Transaction identifies a transaction by its transactional ID and producer.
type Transaction struct {
	TransactionalID string
	ProducerID      int64
	Epoch           int16
}

// TxnOffsetCommit is like OffsetCommit, within a transaction. Topics must have names.
func (p *Pool) TxnOffsetCommit(ctx context.Context, id base.NodeID, t Transaction, r CommitRequest) ([]error, error) {
	get := func(i int) *TopicPartition { return &r.Offsets[i].TopicPartition }
	index, err := indexTopics(len(r.Offsets), get)
	if err == nil {
		err = index.needNames()
	}
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = t.TransactionalID, t.ProducerID, t.Epoch
	req.Group, req.Generation, req.MemberID = r.Group, r.Epoch, r.MemberID
	if r.InstanceID != "" {
		req.InstanceID = &r.InstanceID
	}
	for i := range index.topics {
		t := kmsg.NewTxnOffsetCommitRequestTopic()
		t.Topic = index.topics[i].Topic
		for _, j := range index.topics[i].indexes {
			o := kmsg.NewTxnOffsetCommitRequestTopicPartition()
			c := &r.Offsets[j]
			o.Partition, o.Offset, o.LeaderEpoch, o.Metadata = c.Partition, int64(c.Offset), int32(c.LeaderEpoch), &c.Metadata
			t.Partitions = append(t.Partitions, o)
		}
		req.Topics = append(req.Topics, t)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.TxnOffsetCommit}
	out := make([]error, len(r.Offsets))
	fill := newPartitionMatcher(from, index, len(out), get)
	for _, t := range answer.(*kmsg.TxnOffsetCommitResponse).Topics {
		for _, o := range t.Partitions {
			if k := fill.place(t.Topic, [16]byte{}, o.Partition); k >= 0 {
				out[k] = from.partition(get(k), o.ErrorCode, nil, -1, -1)
			}
		}
	}
	if err := fill.done(); err != nil {
		return nil, err
	}
	return out, nil
}
