package store

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
)

// checkPendingRanges returns a *RowLockedError if an open transaction of another producer has written
// a row in the ranges. The caller owns p.app.
func (p *Partition) checkPendingRanges(c *storetype.RangeCondition, producer int64) error {
	for _, txn := range p.app.producers.OpenTransactions() {
		if txn.ProducerID == producer {
			continue
		}
		if written, err := p.hasPendingRow(txn.ProducerID, c); err != nil {
			return err
		} else if written {
			return &RowLockedError{p, txn}
		}
	}
	return nil
}

// hasPendingRow reports whether a producer's open transaction has written a row in the ranges.
func (p *Partition) hasPendingRow(producer int64, c *storetype.RangeCondition) (found bool, err error) {
	if len(c.Keys) == 0 {
		return true, nil
	}
	if p.sh == nil { // the database does not show the current commit yet
		prefix := keys.AppendOpenRow(nil, p.id, producer, nil)
		for _, key := range p.store.rows.pending {
			if key, own := bytes.CutPrefix(key, prefix); own && c.Contains(key) {
				return true, nil
			}
		}
	} else if l := p.rows.Load().locks; l != nil {
		if h := l.holders[producer]; h == nil || !h.pending.overflow {
			return h != nil && h.pending.within(c), nil
		}
	}
	it, err := p.store.KV().NewIter(&pebble.IterOptions{})
	if err != nil {
		return false, p.store.ReadError("rows of a transaction", err)
	}
	defer func() { err = errors.Join(err, p.store.closeRowIter("rows of a transaction", it)) }()
	for _, k := range c.Keys {
		end := keys.AppendOpenRow(nil, p.id, producer+1, nil)
		if k.To != nil {
			end = keys.AppendOpenRow(nil, p.id, producer, k.To)
		}
		it.SetBounds(keys.AppendOpenRow(nil, p.id, producer, k.From), end)
		found = it.First()
		if found || it.Error() != nil {
			break
		}
	}
	return found, nil
}

// Validation is the part of an update's read set in a replicated partition that takes no locks. It is
// checked after the update has written its batches and taken its locks, and before it commits. Of two
// conflicting updates, at least one therefore finds the other's writes, committed or pending.
type Validation struct {
	// Producer is the update's producer ID, or -1 if it writes nothing.
	Producer int64
	Ranges   *storetype.RangeCondition
	Last     *storetype.LastRecord
}

// Validate returns ErrRowChanged if a read is stale in this replica, or a *RowLockedError if it is
// about to be. It changes nothing.
func (p *Partition) Validate(v Validation) (err error) {
	if err := p.store.BeginRead(); err != nil {
		return err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	if p.sh.importing() { // an import may hold sh.mu for a long time
		return storetype.ErrShardImporting
	}
	p.sh.mu.Lock()
	defer p.sh.mu.Unlock()
	switch {
	case p.sh.importing():
		return storetype.ErrShardImporting
	case p.app.dropped:
		return storetype.ErrPartitionDropped
	}
	if v.Last != nil {
		if err := p.checkLastRecord(*v.Last, v.Producer); err != nil {
			return err
		}
	}
	r := p.rows.Load()
	switch {
	case v.Ranges == nil:
		return nil
	case r == nil:
		return storetype.ErrNoRows
	case p.store.rowChanges.mayAffect(r, v.Ranges):
		return storetype.ErrRowChanged
	}
	return p.checkPendingRanges(v.Ranges, v.Producer)
}
