package leat

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"reflect"
)

// TypedRange selects rows of a [TypedTable], as a [KeyRange] does for a Table. It starts from
// [TypedTable.All] or [TypedTable.Prefix]; From, To and Reverse return modified copies. If a bound
// is invalid, iteration yields its error and no rows.
//
//	for row, err := range counts.Prefix("/home").Reverse().Scan(ctx) {
//		...
//	}
type TypedRange[K, V any] struct {
	table *TypedTable[K, V]
	keys  KeyRange
	err   error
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
	prefix, err := t.encodePrefix(leading)
	return TypedRange[K, V]{t, Prefix(prefix), err}
}

func (t *TypedTable[K, V]) encodePrefix(leading []any) ([]byte, error) {
	if fields := t.topic.keys.tuple; fields != nil {
		return fields.prefix(leading)
	}
	var key K
	if len(leading) != 1 || !assign(reflect.ValueOf(&key).Elem(), leading[0]) {
		return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(leading), Rule: fmt.Sprintf("must be one %v, like the key", reflect.TypeFor[K]())}
	}
	prefix, err := t.encodeKey(key)
	if err == nil && t.topic.keys.breaksPrefix(key, prefix) {
		return nil, topicError(t.table.topic.entry.Name, &ConfigError{Property: "Prefix", Value: fmt.Sprint(key),
			Rule: "needs a key codec that preserves prefixes, such as StringCodec, BytesCodec or TupleCodec"})
	}
	return prefix, err
}

// From removes the keys below key from the range.
func (r TypedRange[K, V]) From(key K) TypedRange[K, V] {
	from, err := r.table.encodeKey(key)
	if r.err = cmp.Or(r.err, err); bytes.Compare(from, r.keys.From) > 0 {
		r.keys.From = bytes.Clone(from)
	}
	return r
}

// To removes key and the keys above it from the range.
func (r TypedRange[K, V]) To(key K) TypedRange[K, V] {
	to, err := r.table.encodeKey(key)
	if r.err = cmp.Or(r.err, err); r.keys.To == nil || bytes.Compare(to, r.keys.To) < 0 {
		r.keys.To = bytes.Clone(to)
	}
	return r
}

// Reverse selects descending order. It does not change the meaning of From and To.
func (r TypedRange[K, V]) Reverse() TypedRange[K, V] {
	r.keys.Reverse = true
	return r
}

// Scan iterates over the rows; see [Table.Scan]. After a [*DecodeError], the loop may continue with
// the next row. Any other error ends the iteration.
func (r TypedRange[K, V]) Scan(ctx context.Context) iter.Seq2[TypedRecord[K, V], error] {
	return decodeEach(r.err, r.table.table.Scan(ctx, r.keys), r.table.topic.Decode)
}

// ScanTx is Scan in a transaction; see [Tx.Scan].
func (r TypedRange[K, V]) ScanTx(tx *Tx) iter.Seq2[TypedRecord[K, V], error] {
	return decodeEach(r.err, tx.Scan(r.table.table, r.keys), r.table.topic.Decode)
}

// Changes yields the rows, then [ChangeReady], and then each change; see [Table.Changes]. After a
// [*DecodeError], which comes with only Change set, the loop may continue with the next element.
// Any other error ends the iteration.
func (r TypedRange[K, V]) Changes(ctx context.Context, from TablePosition) iter.Seq2[TypedChange[K, V], error] {
	return decodeEach(r.err, r.table.table.Changes(ctx, r.keys, from), func(c Change) (TypedChange[K, V], error) {
		if c.Kind != ChangePut && c.Kind != ChangeDelete {
			return TypedChange[K, V]{Change: c}, nil
		}
		row, err := r.table.topic.Decode(c.Record)
		return TypedChange[K, V]{c, row.Key, row.Value}, err
	})
}
