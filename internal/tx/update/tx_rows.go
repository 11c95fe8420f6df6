package update

import (
	"bytes"
	"errors"
	"iter"
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// GetRecord returns a row with its offset, which is base.NoOffset if there is no row or the transaction wrote it.
func (tx *Tx) GetRecord(t *table.Table, key []byte) (r engine.Record, ok bool, err error) {
	r, ok, err = tx.GetRow(t, key, true)
	if !ok {
		r.Offset = base.NoOffset
	}
	return r, ok, err
}

// errOffsetPending makes Process commit the held records and run its function again.
var errOffsetPending = errors.New("leat: row offset is unknown until the previous transaction commits: retry the read")

// GetRow reads a row. Unless needOffset is set, a row that Process has yet to commit has Offset -1.
func (tx *Tx) GetRow(t *table.Table, key []byte, needOffset bool) (r engine.Record, ok bool, err error) {
	var following iter.Seq[[]byte]
	if tx.expected.key != nil && bytes.Equal(key, tx.expected.key) {
		following = tx.expected.following
	}
	return tx.getRowBefore(math.MaxInt, t, key, needOffset, following)
}

// Expect says that if the function reads a row with the given key, later functions will probably read the rows with the
// following keys from the same table.
func (tx *Tx) Expect(key []byte, following iter.Seq[[]byte]) {
	tx.expected.key, tx.expected.following = key, following
}

// GetRows is GetRow for several keys, without the offsets. A missing row is the zero Record.
func (tx *Tx) GetRows(t *table.Table, keys [][]byte) ([]engine.Record, error) {
	return table.ReadEach(keys, func(key []byte, following iter.Seq[[]byte]) (engine.Record, bool, error) {
		return tx.getRowBefore(math.MaxInt, t, key, false, following)
	})
}

// getRowBefore is GetRow without the transaction's records from index n on. It prefetches the rows of the following keys.
func (tx *Tx) getRowBefore(n int, t *table.Table, key []byte, needOffset bool, following iter.Seq[[]byte]) (r engine.Record, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return r, false, err
	}
	p, err := t.PartitionOf(key)
	if err != nil {
		return r, false, err
	}
	if err := t.CheckCurrent(tx.ctx, table.Current); err != nil {
		return r, false, tx.fail(err)
	}
	if !needOffset {
		tx.noteCombinable()
	}
	row, ok, err := tx.buf.GetBefore(n, p.At, key, t.RowReads(following))
	if err != nil || !ok {
		return r, false, tx.fail(p.MapError(err))
	}
	found := txbuf.Row{Partition: p.Number, Row: row}
	if expired, err := tx.hideExpired(t, &found); expired {
		return r, false, tx.fail(err)
	}
	if needOffset && row.Offset < 0 && !tx.buf.WroteSince(tx.first, p.At, key) {
		return r, false, tx.fail(errOffsetPending)
	}
	return t.Record(&found), true, nil
}

// Peek is txbuf.Buffer.Peek in a partition of a table without expiry. visit must not call the transaction.
func (tx *Tx) Peek(t *table.Table, p *catalog.Partition, read engine.Read, following iter.Seq[engine.Read], visit func(storetype.Row) bool) error {
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return err
	}
	tx.noteCombinable()
	return tx.fail(p.MapError(tx.buf.Peek(read, following, visit)))
}

// checkTable returns an error unless t belongs to the transaction's Log.
func (tx *Tx) checkTable(t *table.Table) error {
	if tx.runner == nil { // the zero Tx
		return ErrTxDone
	}
	if t == nil {
		return &engine.ConfigError{Property: "t", Value: "nil", Rule: "must be a table returned by Log.Table"}
	}
	if !tx.runner.Tables.Has(t) {
		return &engine.ConfigError{Property: "t", Value: t.Topic.Name, Rule: "must belong to the same Log as the transaction"}
	}
	return nil
}

// Scan iterates over the rows in a key range, whose bounds it retains.
func (tx *Tx) Scan(t *table.Table, keys storetype.KeyRange) iter.Seq2[engine.Record, error] {
	return func(yield func(engine.Record, error) bool) {
		var rows *txbuf.Rows
		defer func() {
			if rows != nil {
				rows.Close()
			}
		}()
		for {
			r, ok, err := tx.next(t, &rows, keys)
			if err != nil {
				yield(engine.Record{}, err)
				return
			}
			if !ok || !yield(t.Record(&r), nil) {
				return
			}
		}
	}
}

// next returns the next row, creating the iterator *rows on the first call.
func (tx *Tx) next(t *table.Table, rows **txbuf.Rows, keys storetype.KeyRange) (r txbuf.Row, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if *rows == nil {
		at, err := tx.partitionsOf(t)
		if err != nil {
			return r, false, err
		}
		*rows, err = tx.buf.Scan(at, keys)
		if err != nil {
			return r, false, tx.fail(t.MapError(err))
		}
	}
	for {
		r, ok, err = (*rows).Next()
		if !ok {
			return r, false, tx.fail(t.MapError(err))
		}
		if expired, err := tx.hideExpired(t, &r); !expired || err != nil {
			return r, !expired, tx.fail(err)
		}
	}
}

// partitionsOf returns the partitions of a table of the transaction's Log, by number.
func (tx *Tx) partitionsOf(t *table.Table) ([]engine.Partition, error) {
	if err := tx.checkTable(t); err != nil {
		return nil, err
	}
	if err := t.CheckCurrent(tx.ctx, table.Current); err != nil {
		return nil, tx.fail(err)
	}
	parts, err := t.Partitions()
	at := make([]engine.Partition, len(parts))
	for i, p := range parts {
		at[i] = p.At
	}
	return at, err
}

// Put sets the value of a row.
func (tx *Tx) Put(t *table.Table, key, value []byte, headers ...recordbatch.RecordHeader) error {
	if value == nil {
		value = []byte{}
	}
	if err := tx.checkTable(t); err != nil {
		return err
	}
	if _, err := t.PartitionOf(key); err != nil {
		return err
	}
	r := engine.Record{Topic: t.Topic.Name, Key: key, Value: value, Headers: headers}
	return tx.Produce(1, func(int) *engine.Record { return &r })
}

// PutWithTTL is Put for a row that expires ttl after the call.
func (tx *Tx) PutWithTTL(t *table.Table, key, value []byte, ttl time.Duration) error {
	if err := tx.checkTable(t); err != nil {
		return err
	}
	switch {
	case ttl == topicconfig.Forever:
		return tx.Put(t, key, value, table.ExpiresAt(expiry.Never))
	case ttl < time.Millisecond:
		return &engine.ConfigError{Property: "ttl", Value: ttl.String(), Rule: "must be at least 1ms, or Forever"}
	}
	return tx.Put(t, key, value, table.ExpiresAt(base.UnixMillis(tx.runner.Tables.Now().Add(ttl))))
}

// Delete deletes a row, and its misplaced copies.
func (tx *Tx) Delete(t *table.Table, key []byte) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return err
	}
	tx.noteCombinable()
	home, err := t.PartitionOf(key)
	if err != nil {
		return err
	}
	misplaced, err := t.MisplacedCopies(tx.ctx, home, key)
	if err != nil {
		return tx.fail(err)
	}
	before := tx.buf.Len()
	for _, number := range append(misplaced, -1) {
		if err := tx.buf.AddTo(tx.ctx, &engine.Record{Topic: t.Topic.Name, Key: key}, number); err != nil {
			tx.buf.Undo(before)
			return tx.fail(err)
		}
	}
	return nil
}

// ExpectRow returns a ConflictError unless a row has the given offset.
func (tx *Tx) ExpectRow(t *table.Table, key []byte, offset base.Offset) error {
	r, ok, err := tx.GetRecord(t, key)
	if err != nil {
		return err
	}
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	p, err := t.PartitionOf(key)
	if err != nil {
		return err
	}
	if tx.buf.WroteSince(tx.first, p.At, key) {
		return engine.WithTopic(t.Topic.Name, &engine.ConfigError{Property: "key", Value: strconv.Quote(string(key)),
			Rule: "must not have been written by the transaction: call ExpectRow first"})
	}
	if !ok {
		r.Offset = base.NoOffset
	}
	if r.Offset != offset {
		return &ConflictError{Topic: t.Topic.Name, Partition: p.Number, Key: append([]byte{}, key...), Expected: offset, Actual: r.Offset}
	}
	return nil
}

// ExpectPartition returns a ConflictError unless the last committed record of a partition has the given offset.
func (tx *Tx) ExpectPartition(tp base.TopicPartition, offset base.Offset) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	last, err := tx.buf.LastRecord(tx.ctx, tp.Topic, tp.Partition, offset, tx.first)
	if err != nil {
		return tx.fail(catalog.PartitionError(tp.Topic, tp.Partition, err))
	}
	if last != offset {
		return &ConflictError{Topic: tp.Topic, Partition: tp.Partition, Expected: offset, Actual: last}
	}
	return nil
}
