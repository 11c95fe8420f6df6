package leat

import (
	"errors"
	"iter"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/txbuf"
)

// Get returns the value for key, or false if there is no such row. It reads from a snapshot taken
// at the transaction's first read, and sees the transaction's own writes. The caller owns the
// value. If the row has changed by commit time, the transaction function runs again.
func (tx *Tx) Get(t *Table, key []byte) (value []byte, ok bool, err error) {
	r, ok, err := tx.getRow(t, key, false)
	return r.Value, ok, err
}

// GetRecord is like [Tx.Get], but returns the row's record, with its offset, timestamp and headers.
// Offset is [NoOffset] if there is no row, or if the transaction itself wrote it.
//
// [Log.Process] commits the transactions of several records together. If one of them has written
// the row and has no offset yet, GetRecord returns an error, and Process commits that transaction
// and runs the function again. For a row that consecutive records write, Get is therefore faster.
func (tx *Tx) GetRecord(t *Table, key []byte) (r Record, ok bool, err error) {
	if r, ok, err = tx.getRow(t, key, true); !ok {
		r.Offset = NoOffset
	}
	return r, ok, err
}

// errOffsetPending makes Process commit the held records and run its function again.
var errOffsetPending = errors.New("leat: row offset is unknown until the previous transaction commits: retry the read")

// getRow reads a row. Unless needOffset is set, a row that Process has yet to commit has Offset -1.
func (tx *Tx) getRow(t *Table, key []byte, needOffset bool) (r Record, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return r, false, err
	}
	p, err := t.partition(key)
	if err != nil {
		return r, false, err
	}
	if !needOffset {
		tx.noteCombinable()
	}
	row, ok, err := tx.do.Get(p.entry.At, key)
	if err != nil || !ok {
		return r, false, tx.fail(p.mapError(err))
	}
	found := txbuf.Row{Partition: p.entry.Number, Row: row}
	if expired, err := tx.hideExpired(t, &found); expired {
		return r, false, tx.fail(err)
	}
	if needOffset && row.Offset < 0 && !tx.do.WroteSince(tx.first, p.entry.At, key) {
		return r, false, tx.fail(errOffsetPending)
	}
	return t.record(&found), true, nil
}

// checkTable returns an error unless t belongs to the transaction's Log.
func (tx *Tx) checkTable(t *Table) error {
	if t == nil || t.topic == nil {
		return &ConfigError{Property: "t", Value: "nil", Rule: "must be a table returned by Log.Table"}
	}
	if t.topic.log != tx.log {
		return &ConfigError{Property: "t", Value: t.topic.entry.Name, Rule: "must belong to the same Log as the transaction"}
	}
	return nil
}

// Range is [Tx.Scan] of the keys in [from, to), in ascending order. A nil bound is unbounded.
func (tx *Tx) Range(t *Table, from, to []byte) iter.Seq2[Record, error] {
	return tx.Scan(t, KeyRange{From: from, To: to})
}

// Scan iterates over the rows in a key range, in the range's order, as Get sees them when iteration
// starts. The caller owns the records. Rows written by the transaction itself have Offset -1. An
// error is yielded with an empty Record and ends the iteration.
//
// A write to a key in the range before the commit is a conflict, and the transaction function runs
// again. A loop that stops early has read the range only up to its last row.
//
// A write to any key of the table's partitions may be a conflict after a transaction's first 10,000
// scans, and if the Log has changed more than about 100,000 rows since the transaction's first read. In a
// cluster, that also holds if the bounds of the table's ranges exceed 1 MiB in total, and while a node
// runs a version that does not validate ranges.
func (tx *Tx) Scan(t *Table, keys KeyRange) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		var rows *txbuf.Rows
		defer func() {
			if rows != nil {
				rows.Close()
			}
		}()
		for {
			r, ok, err := tx.next(t, &rows, keys)
			if err != nil {
				yield(Record{}, err)
				return
			}
			if !ok || !yield(t.record(&r), nil) {
				return
			}
		}
	}
}

// next returns the next row, creating the iterator *rows on the first call.
func (tx *Tx) next(t *Table, rows **txbuf.Rows, keys KeyRange) (r txbuf.Row, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if *rows == nil {
		if err := tx.checkTable(t); err != nil {
			return r, false, err
		}
		parts, err := t.partitions()
		if err != nil {
			return r, false, err
		}
		at := make([]engine.Partition, len(parts))
		for i, p := range parts {
			at[i] = p.entry.At
		}
		if *rows, err = tx.do.Scan(at, keys.internal()); err != nil {
			return r, false, tx.fail(t.mapError(err))
		}
	}
	for {
		if r, ok, err = (*rows).Next(); !ok {
			return r, false, tx.fail(t.mapError(err))
		}
		if expired, err := tx.hideExpired(t, &r); !expired || err != nil {
			return r, !expired, tx.fail(err)
		}
	}
}

// Put sets the value for key. A nil value is stored as an empty value. Put produces a record to the
// table's topic and returns the same errors as [Tx.Produce].
func (tx *Tx) Put(t *Table, key, value []byte) error { return tx.put(t, key, value) }

func (tx *Tx) put(t *Table, key, value []byte, headers ...Header) error {
	if value == nil {
		value = []byte{}
	}
	if err := tx.checkTable(t); err != nil {
		return err
	}
	if _, err := t.partition(key); err != nil {
		return err
	}
	return tx.Produce(Record{Topic: t.topic.entry.Name, Key: key, Value: value, Headers: headers})
}

// Delete deletes the row for key, if any. It produces a tombstone and returns the same errors as
// [Tx.Produce].
//
// Delete also removes copies of the row that an earlier version stored in other partitions, so it
// reads those partitions until they are known to have no misplaced rows.
func (tx *Tx) Delete(t *Table, key []byte) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return err
	}
	tx.noteCombinable()
	home, err := t.partition(key)
	if err != nil {
		return err
	}
	misplaced, err := t.misplacedCopies(tx.ctx, home, key)
	if err != nil {
		return tx.fail(err)
	}
	before := tx.do.Len()
	for _, number := range append(misplaced, -1) {
		if err := tx.do.AddTo(tx.ctx, &produce.Record{Topic: t.topic.entry.Name, Key: key}, number); err != nil {
			tx.do.Undo(before)
			return tx.fail(public(err))
		}
	}
	return nil
}
