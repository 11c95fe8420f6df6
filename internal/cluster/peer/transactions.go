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

// AdmitRequest is a request from a partition leader to a transaction coordinator.
type AdmitRequest struct {
	TransactionalID string
	ProducerID      int64
	Epoch           int16
	Add             bool // add the partitions to the transaction, instead of verifying that it includes them
	Partitions      []base.TopicPartition
}

// Admit asks a transaction coordinator whether the producer's batches may be appended. A rejection
// is an *Error.
func (p *Pool) Admit(ctx context.Context, id base.NodeID, r AdmitRequest) error {
	index, err := indexTopics(id, kmsg.AddPartitionsToTxn, byName(r.Partitions))
	if err != nil {
		return err
	}
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = r.TransactionalID, r.ProducerID, r.Epoch
	wire.Admit(req, r.Add)
	for _, t := range index.topics {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: t.Topic, Partitions: t.numbers})
	}
	resp, err := do[*kmsg.AddPartitionsToTxnResponse](ctx, p, id, req)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			index.match(t.Topic, [16]byte{}, o.Partition, o.ErrorCode)
		}
	}
	errs, err := matched(index, index.errs)
	return cmp.Or(err, cmp.Or(errs...))
}

// Markers describes the markers that end a producer's transaction in a set of partitions.
type Markers struct {
	ProducerID       int64
	Epoch            int16
	CoordinatorEpoch int32
	Commit           bool
	Version          int8 // transaction.version
	Partitions       []base.TopicPartition
}

// WriteTxnMarkers asks a partition leader to write transaction markers. It returns an *Error or nil
// for each partition of each element of list.
func (p *Pool) WriteTxnMarkers(ctx context.Context, id base.NodeID, list []Markers) ([][]error, error) {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	indexes := make([]*topicIndex, len(list))
	for i := range list {
		m := &list[i]
		index, err := indexTopics(id, kmsg.WriteTxnMarkers, byName(m.Partitions))
		if err != nil {
			return nil, err
		}
		indexes[i] = index
		o := kmsg.NewWriteTxnMarkersRequestMarker()
		o.ProducerID, o.ProducerEpoch, o.CoordinatorEpoch, o.Committed, o.TransactionVersion = m.ProducerID, m.Epoch, m.CoordinatorEpoch, m.Commit, m.Version
		for _, t := range index.topics {
			o.Topics = append(o.Topics, kmsg.WriteTxnMarkersRequestMarkerTopic{Topic: t.Topic, Partitions: t.numbers})
		}
		req.Markers = append(req.Markers, o)
	}
	resp, err := do[*kmsg.WriteTxnMarkersResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Markers) != len(list) {
		return nil, fmt.Errorf("%w: response from node %d to %s has %d markers, not %d", ErrMalformed, id, kmsg.WriteTxnMarkers.Name(), len(resp.Markers), len(list))
	}
	out := make([][]error, len(list))
	for i := range list {
		m, o := &list[i], &resp.Markers[i]
		if o.ProducerID != m.ProducerID {
			return nil, fmt.Errorf("%w: response from node %d to %s is for producer %d, not %d", ErrMalformed, id, kmsg.WriteTxnMarkers.Name(), o.ProducerID, m.ProducerID)
		}
		for _, t := range o.Topics {
			for _, op := range t.Partitions {
				indexes[i].match(t.Topic, [16]byte{}, op.Partition, op.ErrorCode)
			}
		}
		out[i], err = matched(indexes[i], indexes[i].errs)
		if err != nil {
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
	resp, err := do[*kmsg.InitProducerIDResponse](ctx, p, id, req)
	if err != nil {
		return 0, 0, err
	}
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
	resp, err := do[*kmsg.EndTxnResponse](ctx, p, id, req)
	if err != nil {
		return 0, 0, err
	}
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
	index, err := indexTopics(id, kmsg.TxnOffsetCommit, r.Offsets)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = t.TransactionalID, t.ProducerID, t.Epoch
	req.Group, req.Generation, req.MemberID, req.InstanceID = r.Group, r.Epoch, r.MemberID, wire.Nullable(r.InstanceID)
	wire.SetCommitSequence(&req.UnknownTags, r.Sequence)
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
	resp, err := do[*kmsg.TxnOffsetCommitResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			index.match(t.Topic, [16]byte{}, o.Partition, o.ErrorCode)
		}
	}
	return matched(index, index.errs)
}
