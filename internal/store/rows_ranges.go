package store

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

// RangeCondition is the key ranges that a transaction has read in one partition.
type RangeCondition struct {
	// Newest is the result of RowView.Newest before the first read.
	Newest base.Offset
	// Keys is a result of MergeKeyRanges. If it is empty, the whole partition was read.
	Keys []KeyRange
}

// RangeRead is a RangeCondition that a commit on a standalone store depends on.
type RangeRead struct {
	Partition Handle
	RangeCondition
}

// MergeKeyRanges returns the union of ranges as disjoint, non-empty ranges in ascending order. It
// reuses the slice.
func MergeKeyRanges(ranges []KeyRange) []KeyRange {
	slices.SortFunc(ranges, func(a, b KeyRange) int { return bytes.Compare(a.From, b.From) })
	out := ranges[:0]
	for _, k := range ranges {
		last := len(out) - 1
		switch {
		case k.To != nil && bytes.Compare(k.From, k.To) >= 0:
		case last < 0 || out[last].To != nil && bytes.Compare(out[last].To, k.From) < 0:
			out = append(out, KeyRange{From: k.From, To: k.To})
		case out[last].To != nil && (k.To == nil || bytes.Compare(k.To, out[last].To) > 0):
			out[last].To = k.To
		}
	}
	return out
}

// Contains reports whether the row of a key was read.
func (c *RangeCondition) Contains(key []byte) bool {
	i := sort.Search(len(c.Keys), func(i int) bool { return bytes.Compare(c.Keys[i].From, key) > 0 })
	return len(c.Keys) == 0 || i > 0 && c.Keys[i-1].Contains(key)
}

// checkPendingRanges returns a *RowLockedError if an open transaction of another producer has written
// a row in the ranges. The caller owns p.app.
func (p *Partition) checkPendingRanges(c *RangeCondition, producer int64) error {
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
func (p *Partition) hasPendingRow(producer int64, c *RangeCondition) (found bool, err error) {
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
	it, err := p.store.db.NewIter(&pebble.IterOptions{})
	if err != nil {
		return false, p.store.readError("rows of a transaction", err)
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
	Ranges   *RangeCondition
	Last     *LastRecord
}

// Validate returns ErrRowChanged if a read is stale in this replica, or a *RowLockedError if it is
// about to be. It changes nothing.
func (p *Partition) Validate(v Validation) (err error) {
	if err := p.store.beginRead(); err != nil {
		return err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	if p.sh.importing() { // an import may hold sh.mu for a long time
		return ErrShardImporting
	}
	p.sh.mu.Lock()
	defer p.sh.mu.Unlock()
	switch {
	case p.sh.importing():
		return ErrShardImporting
	case p.app.dropped:
		return ErrPartitionDropped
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
		return ErrNoRows
	case p.store.rowChanges.mayAffect(r, v.Ranges):
		return ErrRowChanged
	}
	return p.checkPendingRanges(v.Ranges, v.Producer)
}
