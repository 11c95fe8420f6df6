package storetype

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// The rules by which a batch is rejected.
var (
	// ErrOutOfOrderSequence is Kafka's OUT_OF_ORDER_SEQUENCE_NUMBER.
	ErrOutOfOrderSequence = errors.New("out of order sequence number")
	// ErrInvalidProducerEpoch is Kafka's INVALID_PRODUCER_EPOCH.
	ErrInvalidProducerEpoch = errors.New("invalid producer epoch")
	// ErrInvalidTransactionState is Kafka's INVALID_TXN_STATE: the producer has an open
	// transaction, and the batch is non-transactional or has a later producer epoch.
	ErrInvalidTransactionState = errors.New("producer has an open transaction in the partition; end it first")
	// ErrTransactionEnded is returned for a transactional batch or marker if a transaction of the
	// producer has ended since the coordinator was consulted. The caller should consult the
	// coordinator again. It is also returned for a duplicate marker.
	ErrTransactionEnded = errors.New("producer's transaction ended concurrently")
	// ErrCoordinatorFenced is Kafka's TRANSACTION_COORDINATOR_FENCED: the marker is from a
	// superseded transaction coordinator.
	ErrCoordinatorFenced = errors.New("transaction coordinator was fenced by a newer coordinator")
)

// SequenceError reports the epoch and sequence that an idempotent append should have had. It
// matches ErrOutOfOrderSequence or ErrInvalidProducerEpoch.
type SequenceError struct {
	Partition     base.PartitionID
	ProducerID    int64
	Epoch         int16
	Sequence      int32
	ExpectedEpoch int16
	ExpectedNext  int32
	Rule          error
}

func (e *SequenceError) Error() string {
	return fmt.Sprintf("%v: producer %d sent epoch %d sequence %d, expected epoch %d sequence %d",
		e.Rule, e.ProducerID, e.Epoch, e.Sequence, e.ExpectedEpoch, e.ExpectedNext)
}

func (e *SequenceError) Unwrap() error { return e.Rule }

// TransactionError reports a partition's transaction state for a producer whose batch or marker was
// rejected. It matches ErrInvalidTransactionState, ErrTransactionEnded or ErrCoordinatorFenced.
type TransactionError struct {
	Partition        base.PartitionID
	ProducerID       int64
	Epoch            int16       // of the batch
	First            base.Offset // first offset of the open transaction, or -1
	Ended            base.Offset // offset of the last marker, or -1
	Expected         base.Offset // the last marker offset that the batch expected
	CoordinatorEpoch int32       // of the last marker, or -1
	Rule             error
}

func (e *TransactionError) Error() string {
	s := fmt.Sprintf("%v: producer %d, epoch %d", e.Rule, e.ProducerID, e.Epoch)
	switch e.Rule {
	case ErrInvalidTransactionState:
		s += fmt.Sprintf(", open since offset %d", e.First)
	case ErrTransactionEnded:
		s += fmt.Sprintf(", last marker at offset %d, expected %d", e.Ended, e.Expected)
	case ErrCoordinatorFenced:
		s += fmt.Sprintf(", coordinator epoch %d", e.CoordinatorEpoch)
	}
	return s
}

func (e *TransactionError) Unwrap() error { return e.Rule }
