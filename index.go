package leat

import (
	"bytes"
	"context"
	"fmt"
	"iter"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/index"
	"github.com/leatlog/leat/internal/table/watch"
)

// Index finds the rows of a [TypedTable] by values of type I that a function derives from them. It is safe for
// concurrent use, and needs no closing.
//
// An index is held in the memory of the process that declares it, and follows the table's log. A query therefore sees the
// rows of every writer, including producers, Kafka clients and programs that do not know the index. It never misses a row,
// and never returns one that does not match.
//
// An entry takes about 100 bytes, and all indexes of a Log share [Config.IndexBytes]. Queries wait while a Kafka client's
// transaction is open in the table. The [tables guide] says which size of table suits an index.
//
// [tables guide]: https://github.com/leatlog/leat/blob/main/docs/how-to/tables.md#find-rows-by-what-they-contain
type Index[K, V, I any] struct {
	inner  *index.Index
	table  *TypedTable[K, V]
	topic  string
	name   string
	values Codec[I]
	keys   Codec[K]
}

// NewIndex declares an index of a table. fn returns the values of a row: none, one or several. It must be pure, and safe
// for concurrent use. Rows are ordered by the encoding of their values, and then by their encoded keys.
//
//	byCustomer := leat.NewIndex(orders, "customer", leat.StringCodec(),
//		func(id string, o Order) []string { return []string{o.Customer} })
//
// NewIndex stores and reads nothing. [Index.Sync] or the first query builds all indexes of the table, so declare them together,
// once for each Log. To change or drop an index, change the program.
//
// A table has up to 64 indexes, with different names. If the declaration is invalid, Sync and every query return a [*ConfigError].
func NewIndex[K, V, I any](t *TypedTable[K, V], name string, values Codec[I], fn func(key K, value V) []I) *Index[K, V, I] {
	invalid := values.validate()
	if fn == nil {
		invalid = &engine.ConfigError{Property: "fn", Value: "nil", Rule: "must be a function"}
	}
	derive := func(decoded any, add func([]byte)) (err error) {
		row := decoded.(*TypedRecord[K, V])
		defer func() {
			if v := recover(); v != nil {
				err = fmt.Errorf("panic: %v", v)
			}
			if err != nil {
				err = newDecodeError(&row.Record, "index value", fmt.Errorf("index %q: %w", name, err))
			}
		}()
		for _, value := range fn(row.Key, row.Value) {
			encoded, err := values.Encode(value)
			if err != nil {
				return err
			}
			add(encoded)
		}
		return nil
	}
	topic := t.table.topic
	inner := instanceOf(topic.log).indexes.Declare(tableOf(t.table), name, values.shape+"/"+t.topic.keys.shape, rowDecoder[K, V]{t.topic}, derive, invalid)
	return &Index[K, V, I]{inner, t, topicOf(topic).Name, name, values, t.topic.keys}
}

// rowDecoder implements index.Decoder. Its rows are of the type *TypedRecord[K, V].
type rowDecoder[K, V any] struct{ topic *TypedTopic[K, V] }

func (d rowDecoder[K, V]) Decode(r engine.Record) (any, error) {
	row, err := d.topic.checkScannedKey(d.topic.Decode(Record(r)))
	return &row, err
}

// Sync builds the indexes of the table, or brings them up to date. Queries do that themselves, so call it only to
// have a program's start wait instead of its first query. If ctx ends, the next call continues the work.
//
// It returns [ErrIndexTooLarge], a [*CorruptRecordsError], or the errors of [Table.Get].
func (x *Index[K, V, I]) Sync(ctx context.Context) error { return x.public(x.inner.Sync(ctx)) }

func (x *Index[K, V, I]) public(err error) error {
	if read, ok := err.(*watch.ReadError); ok {
		return corruptRecords(x.topic, read)
	}
	return public(err)
}

// ErrIndexTooLarge is matched by the error of a query whose table's indexes have exceeded [Config.IndexBytes]. They then use no
// memory, and a query after a minute tries to build them again. Everything else in the Log continues.
var ErrIndexTooLarge = index.ErrTooLarge

// IndexRange selects rows of an [Index]. It starts from [Index.All], [Index.Equal] or [Index.Prefix]; its other methods return
// modified copies. If a bound is invalid, as in a [TypedRange], a query returns its error and no rows.
//
//	rows, err := byCustomer.Equal("ann").Reverse().After(cursor).Page(ctx, 20)
type IndexRange[K, V, I any] struct {
	index  *Index[K, V, I]
	inner  index.Range
	prefix []byte // the encoded arguments of Prefix
	equal  bool
}

// IndexRow is a row that a query has found. A row is found once for each of its values in the range.
type IndexRow[K, V any] struct {
	TypedRecord[K, V]
	// Cursor is the row's position in the index, for [IndexRange.After]. It is safe in a URL, and valid in every process
	// that declares the index with the same name and codecs. It contains the value and the key, and does not hide them.
	Cursor string
}

// All selects all rows that have a value, in ascending order.
func (x *Index[K, V, I]) All() IndexRange[K, V, I] {
	return IndexRange[K, V, I]{index: x, inner: x.inner.Prefix(nil, nil)}
}

// Equal selects the rows that have a value.
func (x *Index[K, V, I]) Equal(value I) IndexRange[K, V, I] {
	return IndexRange[K, V, I]{index: x, inner: x.inner.Equal(x.encode(value)), equal: true}
}

// Prefix selects the rows with a value that starts with the arguments, which are as in [TypedTable.Prefix].
func (x *Index[K, V, I]) Prefix(leading ...any) IndexRange[K, V, I] {
	prefix, err := x.values.prefix(x.topic, "value", leading, x.encode)
	return IndexRange[K, V, I]{x, x.inner.Prefix(prefix, err), bytes.Clone(prefix), false}
}

func (x *Index[K, V, I]) encode(value I) ([]byte, error) {
	encoded, err := x.values.Encode(value)
	if err != nil {
		return nil, fmt.Errorf("leat: index %q of table %q: encoding a bound: %w", x.name, x.topic, err)
	}
	return encoded, nil
}

// From removes the values below value from the range.
func (r IndexRange[K, V, I]) From(value I) IndexRange[K, V, I] {
	r.inner = r.inner.From(r.bound("From", value))
	return r
}

// To removes value and the values above it from the range.
func (r IndexRange[K, V, I]) To(value I) IndexRange[K, V, I] {
	r.inner = r.inner.To(r.bound("To", value))
	return r
}

func (r IndexRange[K, V, I]) bound(method string, value I) ([]byte, error) {
	if r.equal {
		return nil, topicError(r.index.topic, &ConfigError{Property: method, Value: fmt.Sprint(value), Rule: "cannot follow Equal: start from All or Prefix"})
	}
	return r.index.values.bound(r.index.topic, method, value, r.prefix, r.index.encode)
}

// Reverse selects descending order. It does not change the meaning of From and To.
func (r IndexRange[K, V, I]) Reverse() IndexRange[K, V, I] {
	checkOrdered := r.index.values.checkOrdered
	if r.equal { // rows with one value are ordered by their keys
		checkOrdered = r.index.keys.checkOrdered
	}
	r.inner = r.inner.Reverse().Fail(checkOrdered(r.index.topic, "Reverse"))
	return r
}

// After continues after the row with the given [IndexRow.Cursor], which need not exist any longer. "" starts at the
// beginning. The cursor may come from an untrusted client: it can only narrow the range, and one that is malformed or from
// another index causes a [*ConfigError].
func (r IndexRange[K, V, I]) After(cursor string) IndexRange[K, V, I] {
	r.inner = r.inner.After(cursor)
	return r
}

// Page returns the first n rows of the range. Fewer than n mean that the range has ended. Like [Table.Scan], it sees every
// write that Get would have seen at its start, and is no part of a transaction.
//
// If any row of the table cannot be decoded, or makes the index's function panic, Page returns a [*DecodeError] together with the
// other rows, since that row might have matched. Otherwise it returns no rows with an error; see [Index.Sync].
func (r IndexRange[K, V, I]) Page(ctx context.Context, n int) ([]IndexRow[K, V], error) {
	matches, err := r.inner.Page(ctx, n)
	rows := make([]IndexRow[K, V], len(matches))
	for i, m := range matches {
		rows[i] = r.index.row(m)
	}
	return rows, r.index.public(err)
}

// Scan iterates over the rows of the range, from a snapshot like that of [Table.Scan]. It first yields a [*DecodeError] for each of
// up to 100 rows that cannot be indexed, and the loop may continue after those. Any other error ends the iteration.
//
// A node without a replica reads the rows from the leader. A row that changes meanwhile may then come out of order, or again.
func (r IndexRange[K, V, I]) Scan(ctx context.Context) iter.Seq2[IndexRow[K, V], error] {
	return r.index.rows(r.inner.Scan(ctx))
}

// ScanTx is Scan for the rows as a transaction sees them when the iteration starts, including its writes so far. Outside a
// View, a [*DecodeError] fails the transaction like any other error.
//
// The transaction then depends on the whole table, so no row can enter the range before it commits. After a write to any row,
// [Log.Update] runs the function again, while other Update calls on the table wait. A [Producer] does not wait. If it keeps writing
// to the table, Update ends with a [*ContentionError] when its context does.
func (r IndexRange[K, V, I]) ScanTx(tx *Tx) iter.Seq2[IndexRow[K, V], error] {
	return func(yield func(IndexRow[K, V], error) bool) {
		for row, err := range r.index.rows(r.inner.ScanTx(txOf(tx))) {
			if err == nil {
				r.index.table.guardWriteBack(tx, &row.Record)
			}
			if !yield(row, tx.read(err)) {
				return
			}
		}
	}
}

func (x *Index[K, V, I]) rows(matches iter.Seq2[index.Match, error]) iter.Seq2[IndexRow[K, V], error] {
	return func(yield func(IndexRow[K, V], error) bool) {
		for m, err := range matches {
			if !yield(x.row(m), x.public(err)) {
				return
			}
		}
	}
}

func (x *Index[K, V, I]) row(m index.Match) IndexRow[K, V] {
	if m.Row == nil {
		return IndexRow[K, V]{}
	}
	return IndexRow[K, V]{*m.Row.(*TypedRecord[K, V]), x.inner.Cursor(m)}
}
