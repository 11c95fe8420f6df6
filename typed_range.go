package leat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"

	"github.com/leatlog/leat/internal/table"
)

// TypedRange selects rows of a [TypedTable], as a [KeyRange] does for a Table. It starts from
// [TypedTable.All] or [TypedTable.Prefix]; From, To, Reverse and After return modified copies. If a bound
// is invalid, iteration yields its error and no rows. The error is a [*ConfigError] if the bound lacks the range's
// prefix, or if From, To or Reverse is used with [JSONCodec].
//
//	for row, err := range counts.Prefix("/home").Reverse().Scan(ctx) {
//		...
//	}
type TypedRange[K, V any] struct {
	table  *TypedTable[K, V]
	keys   KeyRange
	prefix []byte
	after  []byte // the key of a cursor, or nil
	err    error
}

// All selects all rows, in ascending order of their encoded keys.
func (t *TypedTable[K, V]) All() TypedRange[K, V] { return TypedRange[K, V]{table: t} }

// Prefix selects the rows whose keys start with the arguments.
//
// With [TupleCodec], the arguments are the leading fields of the key, and each matches a whole
// field. With another codec, the only argument is a K, whose encoding is the prefix. Arguments of
// another type or number cause a [*ConfigError].
//
// So does a codec that does not preserve prefixes: [JSONCodec], or a codec of strings or byte slices that
// changes the start of the encoding whenever the key is extended. To find that out, Prefix encodes some
// longer keys. It cannot check your own codec for another type.
func (t *TypedTable[K, V]) Prefix(leading ...any) TypedRange[K, V] {
	prefix, err := t.topic.keys.prefix(topicOf(t.table.topic).Name, "key", leading, t.encodeKey)
	return TypedRange[K, V]{table: t, keys: Prefix(prefix), prefix: bytes.Clone(prefix), err: err}
}

// From removes the keys below key from the range. After Prefix, key must have that prefix or be the zero value.
func (r TypedRange[K, V]) From(key K) TypedRange[K, V] {
	from, err := r.bound("From", key)
	r.err = cmp.Or(r.err, err)
	if bytes.Compare(from, r.keys.From) > 0 {
		r.keys.From = bytes.Clone(from)
	}
	return r
}

// To removes key and the keys above it from the range. After Prefix, key must have that prefix.
func (r TypedRange[K, V]) To(key K) TypedRange[K, V] {
	to, err := r.bound("To", key)
	r.err = cmp.Or(r.err, err)
	if r.keys.To == nil || bytes.Compare(to, r.keys.To) < 0 {
		r.keys.To = bytes.Clone(to)
	}
	return r
}

func (r TypedRange[K, V]) bound(method string, key K) ([]byte, error) {
	return r.table.topic.keys.bound(topicOf(r.table.table.topic).Name, method, key, r.prefix, r.table.encodeKey)
}

// Reverse selects descending order. It does not change the meaning of From and To.
func (r TypedRange[K, V]) Reverse() TypedRange[K, V] {
	r.keys.Reverse = true
	r.err = cmp.Or(r.err, r.table.topic.keys.checkOrdered(topicOf(r.table.table.topic).Name, "Reverse"))
	return r
}

// After continues after the row with the given [TableRow.Cursor], which need not exist any longer. "" starts at the
// beginning. The cursor may come from an untrusted client: it can only narrow the range, and one that is malformed or from
// another table causes a [*ConfigError].
func (r TypedRange[K, V]) After(cursor string) TypedRange[K, V] {
	r.after = nil
	if cursor != "" {
		key, err := r.cursors().Parse(cursor, "")
		r.after, r.err = append([]byte{}, key...), cmp.Or(r.err, public(err))
	}
	return r
}

func (r TypedRange[K, V]) cursors() table.Cursors {
	return table.NewCursors(topicOf(r.table.table.topic).Name, "", r.table.topic.keys.shape)
}

// selected returns the keys of the range that follow its cursor.
func (r TypedRange[K, V]) selected() KeyRange {
	keys := r.keys
	switch {
	case r.after == nil:
	case keys.Reverse && (keys.To == nil || bytes.Compare(r.after, keys.To) < 0):
		keys.To = r.after
	case !keys.Reverse && bytes.Compare(r.after, keys.From) >= 0:
		keys.From = append(bytes.Clone(r.after), 0)
	}
	return keys
}

// TableRow is a row of a page.
type TableRow[K, V any] struct {
	TypedRecord[K, V]
	// Cursor is the row's position in the table, for [TypedRange.After]. It is safe in a URL, and valid in every process
	// that opens the table with the same key codec. It contains the key, and does not hide it.
	Cursor string
}

// Page returns the first n rows that Scan would yield. Fewer than n mean that the range has ended.
//
// If it passes a row that cannot be decoded, Page returns a [*DecodeError] together with the other rows. Otherwise it returns
// no rows with an error.
func (r TypedRange[K, V]) Page(ctx context.Context, n int) ([]TableRow[K, V], error) {
	if err := table.CheckPageSize(n); err != nil {
		return nil, public(err)
	}
	var rows []TableRow[K, V]
	var undecodable error
	cursors := r.cursors()
	for row, err := range r.Scan(ctx) {
		switch {
		case errors.As(err, new(*DecodeError)):
			undecodable = cmp.Or(undecodable, err)
		case err != nil:
			return nil, err
		default:
			rows = append(rows, TableRow[K, V]{row, cursors.Format(string(row.Record.Key))})
		}
		if len(rows) == n {
			break
		}
	}
	return rows, undecodable
}

// Scan iterates over the rows; see [Table.Scan]. After a [*DecodeError], the loop may continue with
// the next row. Any other error ends the iteration.
//
// Each key leads back to its row. A JSON key that [JSONCodec] would encode differently, as when another client has written
// it with spaces, is therefore a DecodeError.
func (r TypedRange[K, V]) Scan(ctx context.Context) iter.Seq2[TypedRecord[K, V], error] {
	return decodeEach(r.err, r.table.table.Scan(ctx, r.selected()), r.decoder(nil))
}

// ScanTx is Scan in a transaction; see [Tx.Scan]. Outside a View, a [*DecodeError] fails the transaction like any other error.
func (r TypedRange[K, V]) ScanTx(tx *Tx) iter.Seq2[TypedRecord[K, V], error] {
	return readEach(tx, decodeEach(r.err, tx.Scan(r.table.table, r.selected()), r.decoder(tx)))
}

// decoder returns the function that decodes the rows of a scan. tx is nil outside a transaction.
func (r TypedRange[K, V]) decoder(tx *Tx) func(Record) (TypedRecord[K, V], error) {
	return func(row Record) (TypedRecord[K, V], error) {
		return r.table.topic.checkScannedKey(r.table.decode(tx, row))
	}
}

// Changes yields the rows, then [ChangeReady], and then each change; see [Table.Changes]. After a
// [*DecodeError], which comes with only Change set, the loop may continue with the next element.
// Any other error ends the iteration.
func (r TypedRange[K, V]) Changes(ctx context.Context, from TablePosition) iter.Seq2[TypedChange[K, V], error] {
	return decodeEach(r.err, r.table.table.Changes(ctx, r.selected(), from), func(c Change) (TypedChange[K, V], error) {
		if c.Kind != ChangePut && c.Kind != ChangeDelete {
			return TypedChange[K, V]{Change: c}, nil
		}
		row, err := r.table.topic.Decode(c.Record)
		return TypedChange[K, V]{c, row.Key, row.Value}, err
	})
}

// TypedChange is a [Change] with its record decoded.
type TypedChange[K, V any] struct {
	Change
	// Key is set for ChangePut and ChangeDelete, and Value for ChangePut.
	Key   K
	Value V
}
