package store

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
)

const (
	// pendingRowsBytesMax limits the memory of a pendingRows. Each row counts as its key and stored value
	// plus pendingRowBytes.
	pendingRowsBytesMax = 2 << 20
	pendingRowBytes     = 64
)

// pendingRows holds a copy of an open transaction's pending rows, unless they are too large. In Pebble
// those rows lie among the tombstones of all the producer's earlier transactions, which an iterator
// would have to step over.
type pendingRows struct {
	list     []pendingRow // the rows of one key are in offset order
	bytes    int
	overflow bool // list is incomplete, and was dropped
}

// pendingRow is a record key and its encoded layout.Row.
type pendingRow struct{ key, value []byte }

// add copies a row.
func (r *pendingRows) add(key, value []byte) {
	if r.bytes += pendingRowBytes + len(key) + len(value); r.overflow || r.bytes > pendingRowsBytesMax {
		*r = pendingRows{overflow: true}
		return
	}
	b := slices.Concat(key, value)
	r.list = append(r.list, pendingRow{b[:len(key):len(key)], b[len(key):]})
}

// within reports whether any key is in the ranges. It requires that overflow is not set.
func (r *pendingRows) within(c *RangeCondition) bool {
	return slices.ContainsFunc(r.list, func(row pendingRow) bool { return c.Contains(row.key) })
}

// latest returns the last row of each key, in key order.
func (r *pendingRows) latest() []pendingRow {
	slices.SortStableFunc(r.list, func(a, b pendingRow) int { return bytes.Compare(a.key, b.key) })
	kept := r.list[:0]
	for i, row := range r.list {
		if i+1 == len(r.list) || !bytes.Equal(row.key, r.list[i+1].key) {
			kept = append(kept, row)
		}
	}
	r.list = kept
	return kept
}

// eachPendingRow calls fn for the pending rows of a producer's transaction, in key order. It does not
// see the writes of fn.
func (a *Apply) eachPendingRow(p *Partition, producer int64, fn func(pendingRow) error) (err error) {
	if copied := &p.rows.Load().locks.holders[producer].pending; !copied.overflow {
		for _, row := range copied.latest() {
			if err := fn(row); err != nil {
				return err
			}
		}
		return nil
	}
	defer a.s.recoverPanic("reading rows of a transaction", &err)
	it, err := a.rowsBatch().NewIter(&pebble.IterOptions{
		LowerBound: keys.AppendOpenRow(nil, p.id, producer, nil), UpperBound: keys.AppendOpenRow(nil, p.id, producer+1, nil),
	})
	if err != nil {
		return a.s.readError("rows of a transaction", err)
	}
	defer func() { err = errors.Join(err, a.s.closeRowIter("rows of a transaction", it)) }()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return a.s.readError("rows of a transaction", err)
		}
		if err := fn(pendingRow{it.Key()[keys.OpenRowLen:], v}); err != nil {
			return err
		}
	}
	return nil
}
