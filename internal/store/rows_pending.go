package store

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/producers"
)

// RowLockedError rejects an update that overlaps with the uncommitted writes
// of an open transaction. It matches ErrRowChanged, but retries fail until the transaction ends.
type RowLockedError struct {
	partition *Partition
	txn       producers.OpenTransaction
}

// Error implements error.
func (e *RowLockedError) Error() string {
	return fmt.Sprintf("row is locked by the open transaction of producer %d", e.txn.ProducerID)
}

// Unwrap returns ErrRowChanged.
func (e *RowLockedError) Unwrap() error { return ErrRowChanged }

// Producer returns the producer ID of the transaction.
func (e *RowLockedError) Producer() int64 { return e.txn.ProducerID }

// Wait blocks until the transaction has ended, its partition is dropped, or ctx ends.
func (e *RowLockedError) Wait(ctx context.Context) {
	p, wake := e.partition, make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	for !p.Leaving() {
		if first, _ := p.Transaction(e.txn.ProducerID); first != e.txn.First {
			return
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

// checkPendingWrites returns a *RowLockedError if an open transaction has written a row that an update
// reads or writes. The newest offset of a key wins, so the update would otherwise replace a value that
// it never saw. Batches that depend on no read are ordered by their offsets, like any producer's.
// Only the commit leader calls it.
func (s *Store) checkPendingWrites(first *Append, group []*Append) error {
	if len(first.Reads)+len(first.Ranges)+len(first.Lasts) == 0 {
		return nil
	}
	for _, r := range first.Ranges {
		if err := r.Partition.checkPendingRanges(&r.RangeCondition, recordbatch.NoProducerID); err != nil {
			return err
		}
	}
	for _, r := range first.Reads {
		if err := r.Partition.checkUnlocked(r.Key); err != nil {
			return err
		}
	}
	for _, a := range group {
		if a.Partition.rows.Load() == nil || len(a.Partition.app.producers.OpenTransactions()) == 0 {
			continue
		}
		it, err := a.rowRecords()
		if err != nil {
			return err
		}
		for it.Next() {
			if err := a.Partition.checkUnlocked(it.Record().Key); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkUnlocked returns a *RowLockedError if an open transaction has written the key.
func (p *Partition) checkUnlocked(key []byte) error {
	l := &p.store.rows
	for _, txn := range p.app.producers.OpenTransactions() {
		l.key = keys.AppendOpenRow(l.key[:0], p.id, txn.ProducerID, key)
		pending, err := p.store.rowNow(p.id, l.key, 0, noRow)
		if err != nil {
			return err
		}
		if pending.offset >= txn.First {
			return &RowLockedError{p, txn}
		}
	}
	return nil
}
