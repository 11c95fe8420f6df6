package store

import (
	"context"
	"fmt"
)

// RowLockedError rejects an update on a standalone store that overlaps with the uncommitted writes
// of an open transaction. It matches ErrRowChanged, but retries fail until the transaction ends.
type RowLockedError struct {
	partition *Partition
	txn       openTransaction
}

// Error implements error.
func (e *RowLockedError) Error() string {
	return fmt.Sprintf("row is locked by the open transaction of producer %d", e.txn.producer)
}

// Unwrap returns ErrRowChanged.
func (e *RowLockedError) Unwrap() error { return ErrRowChanged }

// Wait blocks until the transaction has ended, its partition is dropped, or ctx ends.
func (e *RowLockedError) Wait(ctx context.Context) {
	p, wake := e.partition, make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	for !p.Leaving() {
		if first, _ := p.Transaction(e.txn.producer); first != e.txn.first {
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
func (s *Store) checkPendingWrites(reads []RowRead, ranges []RangeRead, group []*Append) error {
	if len(reads) == 0 && len(ranges) == 0 {
		return nil
	}
	for _, r := range ranges {
		if open := r.Partition.app.producers.txns.open; len(open) > 0 {
			return &RowLockedError{r.Partition, open[0]}
		}
	}
	for _, r := range reads {
		if err := r.Partition.checkUnlocked(r.Key); err != nil {
			return err
		}
	}
	for _, a := range group {
		if a.Partition.rows.Load() == nil || len(a.Partition.app.producers.txns.open) == 0 {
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
	for _, txn := range p.app.producers.txns.open {
		l.key = appendOpenRowKey(l.key[:0], p.id, txn.producer, key)
		pending, err := p.store.rowNow(p.id, l.key, 0, noRow)
		if err != nil {
			return err
		}
		if pending.offset >= txn.first {
			return &RowLockedError{p, txn}
		}
	}
	return nil
}
