package update

import (
	"iter"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
)

// TableRead is a table as a transaction saw it at one moment. It does not show the transaction's later writes.
type TableRead struct {
	// Newest has the last offset of each partition in the transaction's snapshot.
	Newest []base.Offset

	tx      *Tx
	table   *table.Table
	parts   []engine.Partition
	records int // of the transaction at that moment
}

// ReadTable makes the transaction depend on every row of a table, without reading any.
func (tx *Tx) ReadTable(t *table.Table) (*TableRead, error) {
	if err := tx.enter(); err != nil {
		return nil, err
	}
	defer tx.use.Unlock()
	parts, err := tx.partitionsOf(t)
	if err != nil {
		return nil, err
	}
	newest, err := tx.buf.ReadAll(parts)
	if err != nil {
		return nil, tx.fail(t.MapError(err))
	}
	return &TableRead{Newest: newest, tx: tx, table: t, parts: parts, records: tx.buf.Len()}, nil
}

// Row is like Tx.GetRow. It prefetches the rows of the following keys, which may be nil.
func (r *TableRead) Row(key []byte, following iter.Seq[[]byte]) (engine.Record, bool, error) {
	return r.tx.getRowBefore(r.records, r.table, key, false, following)
}

// WrittenKeys returns the keys that the transaction has written by now, with its records from an index on. A key may
// occur repeatedly.
func (r *TableRead) WrittenKeys(from int) ([][]byte, error) {
	if err := r.tx.enter(); err != nil {
		return nil, err
	}
	defer r.tx.use.Unlock()
	return r.tx.buf.WrittenKeys(r.parts, from), nil
}

// Records returns the number of the transaction's records at the moment of the read.
func (r *TableRead) Records() int { return r.records }

// Derived is txbuf.Buffer.Derived.
func (r *TableRead) Derived(reader any, create func() any) (any, error) {
	if err := r.tx.enter(); err != nil {
		return nil, err
	}
	defer r.tx.use.Unlock()
	return r.tx.buf.Derived(reader, create), nil
}

// All yields all rows in no order, and may also yield later versions of them. An error ends the iteration.
func (r *TableRead) All() iter.Seq2[engine.Record, error] {
	return func(yield func(engine.Record, error) bool) {
		for row, err := range r.tx.Scan(r.table, storetype.KeyRange{}) {
			if !yield(row, err) || err != nil {
				return
			}
		}
		keys, err := r.WrittenKeys(0)
		if err != nil {
			yield(engine.Record{}, err)
		}
		for _, key := range keys {
			row, ok, err := r.Row(key, nil)
			if (ok || err != nil) && !yield(row, err) || err != nil {
				return
			}
		}
	}
}

// Fail records the error of a read that the caller has made for the transaction, and returns it.
func (r *TableRead) Fail(err error) error {
	if r.tx.enter() != nil {
		return err
	}
	defer r.tx.use.Unlock()
	return r.tx.fail(err)
}
