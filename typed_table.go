package leat

import (
	"cmp"
	"context"
	"iter"
	"time"
)

// TypedTable is a [Table] with keys of type K and values of type V. It is safe for concurrent use,
// and needs no closing.
//
// A method whose name ends in Tx is part of a transaction. The others are not, even if a
// transaction's function calls them. Besides the errors of the untyped method, a read returns a
// [*DecodeError], and any method that takes a key or value returns those of [TypedTopic.Encode].
type TypedTable[K, V any] struct {
	table *Table
	topic *TypedTopic[K, V]
}

// OpenTable is like [OpenTopic] for a table. It sets cfg.Table, and defaults cfg.CleanupPolicy to
// Compact. It returns a [*ConfigError] if the topic exists and is not a table.
//
// A table stores the shape of its key codec, such as int64 or (User string, At time). OpenTable returns a
// [*ConfigError] for a codec with another shape, unless cfg.ReplaceKeyShape allows the change. The fields of a tuple may be renamed, but
// not reordered; those of a JSON key must keep their JSON names and their order. The table rejects a row whose key cannot have
// the shape, with [ErrInvalidRecord].
//
// A codec from [NewCodec] has no shape, and opens any table. A table without a shape adopts that of keys;
// if the Log cannot store it within 2 s, OpenTable logs a warning and succeeds.
func OpenTable[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTable[K, V], error) {
	in := instanceOf(l)
	cfg.Table, cfg.CleanupPolicy = true, cmp.Or(cfg.CleanupPolicy, Compact)
	topic, err := openTopic(ctx, l, name, keys, values, cfg, keys.keyShape())
	if err != nil {
		return nil, err
	}
	table, err := l.Table(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := in.adoptKeyShape(ctx, topic.topic, keys.keyShape(), cfg.ReplaceKeyShape); err != nil {
		return nil, err
	}
	if err := in.declare(ctx, topic.topic, cfg); err != nil {
		return nil, err
	}
	topic.adoptValueShape(ctx)
	return &TypedTable[K, V]{table, topic}, nil
}

// Untyped returns the underlying table.
func (t *TypedTable[K, V]) Untyped() *Table { return t.table }

// Topic returns the table's topic, whose records are the changes of the rows.
func (t *TypedTable[K, V]) Topic() *TypedTopic[K, V] { return t.topic }

// AllowStale returns the same table with reads that can miss recent writes; see [Table.AllowStale].
func (t *TypedTable[K, V]) AllowStale() *TypedTable[K, V] {
	return &TypedTable[K, V]{t.table.AllowStale(), t.topic}
}

// AllowBehind returns the same table with reads that accept totals which are not current; see [Table.AllowBehind].
func (t *TypedTable[K, V]) AllowBehind() *TypedTable[K, V] {
	return &TypedTable[K, V]{t.table.AllowBehind(), t.topic}
}

// Get returns the value for key, or the zero value and false if there is no such row; see
// [Table.Get].
func (t *TypedTable[K, V]) Get(ctx context.Context, key K) (value V, ok bool, err error) {
	r, ok, err := t.GetRecord(ctx, key)
	return r.Value, ok, err
}

// GetTx is Get in a transaction; see [Tx.Get].
func (t *TypedTable[K, V]) GetTx(tx *Tx, key K) (value V, ok bool, err error) {
	r, ok, err := t.get(tx, t.table.scannerTx(tx), key, func(k []byte) (Record, bool, error) { return tx.getRow(t.table, k) })
	return r.Value, ok, tx.read(err)
}

// GetMany is Get for several keys; see [Table.GetMany]. values[i] is the value for keys[i] if found[i] is true.
func (t *TypedTable[K, V]) GetMany(ctx context.Context, keys ...K) (values []V, found []bool, err error) {
	return t.getMany(nil, t.table.scanner(ctx), keys, func(k [][]byte) ([]Record, []bool, error) { return t.table.GetMany(ctx, k...) })
}

// GetManyTx is GetMany in a transaction; see [Tx.GetMany].
func (t *TypedTable[K, V]) GetManyTx(tx *Tx, keys ...K) (values []V, found []bool, err error) {
	read := func(k [][]byte) ([]Record, []bool, error) { return withFound(txOf(tx).GetRows(tableOf(t.table), k)) }
	values, found, err = t.getMany(tx, t.table.scannerTx(tx), keys, read)
	return values, found, tx.read(err)
}

func (t *TypedTable[K, V]) getMany(tx *Tx, scan rowScanner, keys []K, read func([][]byte) ([]Record, []bool, error)) (values []V, found []bool, err error) {
	encoded := make([][]byte, len(keys))
	for i, key := range keys {
		encoded[i], err = t.rowKey(key, scan)
		if err != nil {
			return nil, nil, err
		}
	}
	rows, found, err := read(encoded)
	if err != nil {
		return nil, nil, err
	}
	values = make([]V, len(keys))
	for i, row := range rows {
		if !found[i] {
			continue
		}
		r, err := t.decode(tx, row)
		if err != nil {
			return nil, nil, err
		}
		values[i] = r.Value
	}
	return values, found, nil
}

// GetRecord is like Get, but also returns the row's offset, timestamp and headers. Without a row, the
// offset is [NoOffset].
func (t *TypedTable[K, V]) GetRecord(ctx context.Context, key K) (r TypedRecord[K, V], ok bool, err error) {
	return t.get(nil, t.table.scanner(ctx), key, func(k []byte) (Record, bool, error) { return t.table.Get(ctx, k) })
}

// GetRecordTx is GetRecord in a transaction; see [Tx.GetRecord].
func (t *TypedTable[K, V]) GetRecordTx(tx *Tx, key K) (r TypedRecord[K, V], ok bool, err error) {
	r, ok, err = t.get(tx, t.table.scannerTx(tx), key, func(k []byte) (Record, bool, error) { return tx.GetRecord(t.table, k) })
	return r, ok, tx.read(err)
}

func (t *TypedTable[K, V]) get(tx *Tx, scan rowScanner, key K, read func([]byte) (Record, bool, error)) (r TypedRecord[K, V], ok bool, err error) {
	r.Offset = NoOffset
	k, err := t.rowKey(key, scan)
	if err != nil {
		return r, false, err
	}
	row, ok, err := read(k)
	if err != nil || !ok {
		return r, false, err
	}
	r, err = t.decode(tx, row)
	return r, err == nil, err
}

// encodeKey encodes a key. Every row has one, so nil is the empty key.
func (t *TypedTable[K, V]) encodeKey(key K) ([]byte, error) {
	k, err := t.topic.encodeKey(key)
	return nonNil(k), err
}

// encodeRow is TypedTopic.Encode with the key of rowKey.
func (t *TypedTable[K, V]) encodeRow(key K, value V, scan rowScanner) (Record, error) {
	k, err := t.rowKey(key, scan)
	if err != nil {
		return Record{}, err
	}
	return t.topic.encodeValue(k, value)
}

// Put sets the value for key in a transaction of its own; see [Log.Update].
func (t *TypedTable[K, V]) Put(ctx context.Context, key K, value V) error {
	return t.table.topic.log.Update(ctx, func(tx *Tx) error { return t.PutTx(tx, key, value) })
}

// PutAll sets the value for each key of a sequence, in batches. Like [TypedTopic.ProduceAll], it is not atomic.
func (t *TypedTable[K, V]) PutAll(ctx context.Context, rows iter.Seq2[K, V]) error {
	return t.topic.produceAll(ctx, rows, func(key K, value V) (Record, error) { return t.encodeRow(key, value, t.table.scanner(ctx)) })
}

// PutTx sets the value for key; see [Tx.Put]. A nil value does not delete the row.
//
// If the transaction has decoded the row or called ExpectRowTx for it, and the row is JSON with a non-zero member that the
// codec ignores, every write of that row returns [ErrInvalidRecord], because it would erase the member. That includes a write
// after DeleteTx, but not the deletion itself. To replace such a row, write it without either step, as Put does.
func (t *TypedTable[K, V]) PutTx(tx *Tx, key K, value V) error {
	r, err := t.encodeRow(key, value, t.table.scannerTx(tx))
	if err != nil {
		return tx.wrote(err)
	}
	return tx.Put(t.table, r.Key, r.Value)
}

// PutWithTTLTx is like PutTx, but the row expires after ttl; see [Tx.PutWithTTL].
func (t *TypedTable[K, V]) PutWithTTLTx(tx *Tx, key K, value V, ttl time.Duration) error {
	r, err := t.encodeRow(key, value, t.table.scannerTx(tx))
	if err != nil {
		return tx.wrote(err)
	}
	return tx.PutWithTTL(t.table, r.Key, r.Value, ttl)
}

// Delete deletes the row for key, if any, in a transaction of its own; see [Log.Update].
func (t *TypedTable[K, V]) Delete(ctx context.Context, key K) error {
	return t.table.topic.log.Update(ctx, func(tx *Tx) error { return t.DeleteTx(tx, key) })
}

// DeleteTx deletes the row for key, if any; see [Tx.Delete].
func (t *TypedTable[K, V]) DeleteTx(tx *Tx, key K) error {
	k, err := t.encodeKey(key)
	if err != nil {
		return tx.wrote(err)
	}
	stored, err := t.spellings(k, t.table.scannerTx(tx))
	if len(stored) == 0 && err == nil {
		return tx.Delete(t.table, k)
	}
	for _, spelling := range stored {
		err = cmp.Or(err, tx.Delete(t.table, spelling))
	}
	return err
}

// ExpectRowTx returns a [*ConflictError] unless the row for key has the given offset, or is missing
// if offset is [NoOffset]; see [Tx.ExpectRow].
func (t *TypedTable[K, V]) ExpectRowTx(tx *Tx, key K, offset Offset) error {
	k, err := t.rowKey(key, t.table.scannerTx(tx))
	if err != nil {
		return tx.read(err)
	}
	err = tx.ExpectRow(t.table, k, offset)
	if err == nil && offset != NoOffset { // the program has decoded the row together with its offset
		t.guardKey(tx, k)
	}
	return err
}
