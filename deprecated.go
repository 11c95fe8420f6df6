package leat

import (
	"context"
	"iter"
)

// Range is [Table.Scan] of the keys in [from, to), in ascending order. A nil bound is unbounded.
//
// Deprecated: Use [Table.Scan] with a [KeyRange].
func (t *Table) Range(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return t.Scan(ctx, KeyRange{From: from, To: to})
}

// Watch yields the rows in [from, to) as Scan does, and then each change to a key in that range,
// blocking until the next change. A record with a nil value is a delete. The caller owns all
// records.
//
// Watch yields the records of [Table.Changes] from the zero position, in the same order and with the
// same errors, such as [ErrWatchBehind]. An error, including the context's, is yielded with an empty
// Record and ends the iteration.
//
// Deprecated: Use [Table.Changes], which also reports when the initial rows are complete, and can resume.
func (t *Table) Watch(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for c, err := range t.Changes(ctx, KeyRange{From: from, To: to}, TablePosition{}) {
			if c.Kind != ChangeReady && c.Kind != ChangeProgress && !yield(c.Record, err) {
				return
			}
		}
	}
}

// Range is [Tx.Scan] of the keys in [from, to), in ascending order. A nil bound is unbounded.
//
// Deprecated: Use [Tx.Scan] with a [KeyRange].
func (tx *Tx) Range(t *Table, from, to []byte) iter.Seq2[Record, error] {
	return tx.Scan(t, KeyRange{From: from, To: to})
}
