package store

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// RowActivity describes the writes to some key ranges of a replicated partition, so that a reader
// can validate its reads without locking them.
type RowActivity struct {
	// Changed is set if a row was, or may have been, written or deleted after a given offset.
	Changed bool
	// Pending is the lowest offset of an open transaction's write, or -1.
	Pending base.Offset
}

// Activity returns the writes to the ranges that the view has and an earlier view, whose Newest was
// since, had not committed.
func (v *RowView) Activity(p *Partition, ranges []storetype.KeyRange, since base.Offset) (a RowActivity, err error) {
	a.Pending = -1
	committed, pending, err := v.narrow(p, storetype.MergeKeyRanges(slices.Clone(ranges)), since)
	if err != nil {
		return a, err
	}
	err = v.read(p, func() error {
		a.Changed, err = v.changedAfter(p, committed, since)
		if err != nil {
			return err
		}
		for id, ranges := range pending {
			err := v.visit(keys.AppendOpenRow(nil, p.id, id, nil), keys.AppendOpenRow(nil, p.id, id+1, nil), ranges, func(r *layout.Row) bool {
				if a.Pending < 0 || r.Offset < a.Pending {
					a.Pending = r.Offset
				}
				return true
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return a, err
}

// narrowedKeysMax is the most changed keys that Activity looks up. Beyond that, it scans the ranges.
const narrowedKeysMax = 1024

// narrow returns the parts of merged ranges in which the view may have a write after an offset: among
// the committed rows, and among the pending rows of each producer. Scanning the whole ranges instead
// would step over all deleted rows, and over the pending rows of all recent transactions.
//
// The partition may be ahead of the view. A row that is pending in the view is then still pending, or
// has changed since, or was discarded.
func (v *RowView) narrow(p *Partition, ranges []storetype.KeyRange, at base.Offset) (committed []storetype.KeyRange, pending map[int64][]storetype.KeyRange, err error) {
	if p.sh.importing() {
		return nil, nil, storetype.ErrShardImporting // an import may hold sh.mu for a long time
	}
	p.sh.mu.Lock()
	defer p.sh.mu.Unlock()
	if p.sh.importing() {
		return nil, nil, storetype.ErrShardImporting
	}
	if len(ranges) == 0 {
		return nil, nil, nil
	}
	r, read := p.rows.Load(), storetype.RangeCondition{Keys: ranges}
	appendIfRead := func(list []storetype.KeyRange, key []byte) []storetype.KeyRange {
		if !read.Contains(key) {
			return list
		}
		return append(list, storetype.KeyRange{From: bytes.Clone(key)}.Through(key))
	}
	known := r != nil && r.locks != nil && v.serial > r.gaps.loaded && p.store.rowChanges.each(r, at, func(key []byte) bool {
		committed = appendIfRead(committed, key)
		return len(committed) <= narrowedKeysMax
	})
	committed = storetype.MergeKeyRanges(committed)
	if !known {
		committed = ranges
	}
	pending = make(map[int64][]storetype.KeyRange)
	for id, x := range p.app.producers.Transactions() {
		if x.First < 0 && x.Ended <= at {
			continue
		}
		pending[id] = slices.Clip(committed)
		if !known {
			continue
		}
		if h := r.locks.holders[id]; h != nil && h.pending.overflow {
			pending[id] = ranges
		} else if h != nil {
			for _, row := range h.pending.list {
				pending[id] = appendIfRead(pending[id], row.key)
			}
		}
	}
	return committed, pending, nil
}

// changedAfter reports whether a committed row in the ranges may have changed after an offset.
func (v *RowView) changedAfter(p *Partition, ranges []storetype.KeyRange, at base.Offset) (changed bool, err error) {
	if len(ranges) == 0 || v.changed[p] <= at+1 {
		return false, nil
	}
	if max(p.TombstonesFrom(), p.LogStart()) > at+1 { // a changed row may be gone
		return true, nil
	}
	err = v.visit(keys.AppendRow(nil, p.id, nil), append(keys.Partition(keys.KindRows, p.id), keys.RowCommitted+1), ranges, func(r *layout.Row) bool {
		changed = r.VisibleAt > at
		return !changed
	})
	return changed, err
}

// visit calls fn, until it returns false, for the stored rows in [prefix, end) whose keys are in the ranges,
// none of which may be empty.
func (v *RowView) visit(prefix, end []byte, ranges []storetype.KeyRange, fn func(*layout.Row) bool) (err error) {
	it, err := v.snapshot.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: end})
	if err != nil {
		return v.s.ReadError("rows", err)
	}
	defer func() { err = errors.Join(err, v.s.closeRowIter("rows", it)) }()
	prefix = prefix[:len(prefix):len(prefix)]
	for _, k := range ranges {
		to := end
		if k.To != nil {
			to = append(prefix, k.To...)
		}
		it.SetBounds(append(prefix, k.From...), to)
		for ok := it.First(); ok; ok = it.Next() {
			b, err := it.ValueAndErr()
			if err != nil {
				return v.s.ReadError("rows", err)
			}
			var r layout.Row
			if err := r.Decode(b); err != nil || !fn(&r) {
				return rowError(err)
			}
		}
		if err := it.Error(); err != nil {
			return v.s.ReadError("rows", err)
		}
	}
	return nil
}
