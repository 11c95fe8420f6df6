package producers

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

// Batch describes a batch or marker that a producer wants to append.
type Batch struct {
	Partition base.PartitionID // for errors
	Header    *recordbatch.Header
	Kind      layout.TxnKind
	// Idempotent reports that the batch has a producer ID and sequences.
	Idempotent bool
	// CoordinatorEpoch is that of a marker.
	CoordinatorEpoch int32
	// Ended is the offset of the producer's last marker when its transaction coordinator was consulted.
	Ended base.Offset
	// NewEpoch reports that each of the producer's transactions has its own epoch.
	NewEpoch bool
}

// Admit decides whether a batch may be appended, without changing the table. If the batch is a
// duplicate, Admit returns the base offset of the original. An error is a *SequenceError or a
// *TransactionError.
func (t *Table) Admit(b Batch) (original base.Offset, duplicate bool, err error) {
	h := b.Header
	// Duplicates are found first. If the transaction has ended since the original was stored, checkTransaction would
	// reject the retry, although its records are in the log.
	if b.Idempotent {
		retry, err := t.checkSequence(b.Partition, h.ProducerID, h.ProducerEpoch, h.BaseSequence, h.LastOffsetDelta+1)
		if err != nil {
			return 0, false, err
		}
		if retry != nil {
			return retry.baseOffset, true, nil
		}
	}
	if b.Kind != layout.TxnNone || b.Idempotent && t.txns.isOpen(h.ProducerID) {
		err = t.checkTransaction(&b)
	}
	return 0, false, err
}

// checkTransaction checks a batch against its producer's transaction state. If the batch has sequences, its
// epoch and sequence have already been validated.
func (t *Table) checkTransaction(b *Batch) error {
	h, kind := b.Header, b.Kind
	x := t.txns.of(h.ProducerID)
	fail := func(rule error) error {
		return &storetype.TransactionError{Partition: b.Partition, ProducerID: h.ProducerID, Epoch: h.ProducerEpoch,
			First: x.First, Ended: x.Ended, Expected: b.Ended, CoordinatorEpoch: x.CoordinatorEpoch, Rule: rule}
	}
	e := t.entries[h.ProducerID]
	switch {
	case kind == layout.TxnNone:
		// A producer may not write outside its transaction while that is open in this partition.
		if x.First >= 0 {
			return fail(storetype.ErrInvalidTransactionState)
		}
	case kind == layout.TxnPlain && e != nil && h.ProducerEpoch < e.epoch:
		// A transactional offset commit has no sequence, so checkSequence has not compared its epoch.
		return t.staleEpoch(b)
	case b.Ended != x.Ended:
		// The leader asks the coordinator whether the transaction is open, and then appends the batch. In between, the
		// coordinator can end the transaction and write its marker. The batch would then open a new transaction that no
		// coordinator knows of, and that blocks read_committed readers forever. The same check rejects the second copy
		// of a marker.
		return fail(storetype.ErrTransactionEnded)
	case !kind.IsMarker() && x.First >= 0 && e != nil && h.ProducerEpoch > e.epoch:
		// The producer has begun its next transaction, but the marker of the previous one has not arrived yet. If the
		// batch were stored now, that marker would end both transactions.
		return fail(storetype.ErrInvalidTransactionState)
	case kind == layout.TxnData && b.NewEpoch && e == nil && h.BaseSequence != 0:
		// The producer's first batch was rejected and will be retried, and this is a later one. If it were stored,
		// every retry of the first batch would be out of order.
		return &storetype.SequenceError{Partition: b.Partition, ProducerID: h.ProducerID, Epoch: h.ProducerEpoch, Sequence: h.BaseSequence,
			ExpectedEpoch: h.ProducerEpoch, Rule: storetype.ErrOutOfOrderSequence}
	case !kind.IsMarker():
		// The batch is accepted. The remaining cases are about markers.
	case e != nil && (h.ProducerEpoch < e.epoch || b.NewEpoch && h.ProducerEpoch == e.epoch):
		// With an epoch for each transaction, a marker carries the epoch after that of its transaction. If the
		// partition already has that epoch, the marker is late, and would end the producer's next transaction.
		return t.staleEpoch(b)
	case b.CoordinatorEpoch < x.CoordinatorEpoch:
		// A coordinator that has been replaced is still sending markers, and its successor has already written one.
		return fail(storetype.ErrCoordinatorFenced)
	}
	return nil
}

func (t *Table) staleEpoch(b *Batch) error {
	h, e := b.Header, t.entries[b.Header.ProducerID]
	return &storetype.SequenceError{Partition: b.Partition, ProducerID: h.ProducerID, Epoch: h.ProducerEpoch, Sequence: h.BaseSequence,
		ExpectedEpoch: e.epoch, ExpectedNext: e.nextSequence(), Rule: storetype.ErrInvalidProducerEpoch}
}

// checkSequence validates a batch's epoch and sequence. For a duplicate, it returns the original batch from
// the sequence window.
func (t *Table) checkSequence(p base.PartitionID, id int64, epoch int16, firstSequence, records int32) (retry *producedBatch, err error) {
	e := t.entries[id]
	if e == nil {
		return nil, nil // as in Kafka, an unknown producer may start at any sequence
	}
	fail := func(rule error, expectedNext int32) error {
		return &storetype.SequenceError{Partition: p, ProducerID: id, Epoch: epoch, Sequence: firstSequence,
			ExpectedEpoch: e.epoch, ExpectedNext: expectedNext, Rule: rule}
	}
	next := e.nextSequence()
	switch {
	case epoch < e.epoch:
		return nil, fail(storetype.ErrInvalidProducerEpoch, next)
	case epoch > e.epoch:
		// A new epoch starts at sequence 0. Any other sequence means that an earlier batch of the epoch is missing.
		if firstSequence != 0 {
			return nil, fail(storetype.ErrOutOfOrderSequence, 0)
		}
		return nil, nil
	}
	// A producer can have several batches in flight, and repeats all of them when it loses the connection. So a retry
	// can match any remembered batch, not only the last.
	last := sequenceAfter(firstSequence, records-1)
	for i := range e.count {
		if b := &e.batches[i]; b.firstSequence == firstSequence && b.lastSequence == last {
			return b, nil
		}
	}
	if firstSequence != next {
		return nil, fail(storetype.ErrOutOfOrderSequence, next)
	}
	return nil, nil
}
