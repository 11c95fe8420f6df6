package leat

import (
	"cmp"
	"context"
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
// Compact. It returns a [*ConfigError] if the topic exists and is not a table, or has no RowTTL
// although cfg has one.
func OpenTable[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTable[K, V], error) {
	cfg.Table, cfg.CleanupPolicy = true, cmp.Or(cfg.CleanupPolicy, Compact)
	topic, err := OpenTopic(ctx, l, name, keys, values, cfg)
	if err != nil {
		return nil, err
	}
	table, err := l.Table(ctx, name)
	if err != nil {
		return nil, err
	}
	if cfg.RowTTL != 0 && table.topic.Config().RowTTL == 0 {
		return nil, topicError(name, &ConfigError{Property: "RowTTL", Value: cfg.RowTTL.String(),
			Rule: "does not apply to the existing table, whose rows never expire: set it with Log.AlterTopic"})
	}
	return &TypedTable[K, V]{table, topic}, nil
}

// Untyped returns the underlying table.
func (t *TypedTable[K, V]) Untyped() *Table { return t.table }

// Topic returns the table's topic, whose records are the changes of the rows.
func (t *TypedTable[K, V]) Topic() *TypedTopic[K, V] { return t.topic }

// Get returns the value for key, or the zero value and false if there is no such row; see
// [Table.Get].
func (t *TypedTable[K, V]) Get(ctx context.Context, key K) (value V, ok bool, err error) {
	r, ok, err := t.GetRecord(ctx, key)
	return r.Value, ok, err
}

// GetTx is Get in a transaction; see [Tx.Get].
func (t *TypedTable[K, V]) GetTx(tx *Tx, key K) (value V, ok bool, err error) {
	r, ok, err := t.get(key, func(k []byte) (Record, bool, error) { return tx.getRow(t.table, k) })
	return r.Value, ok, err
}

// GetRecord is like Get, but also returns the row's offset, timestamp and headers. Without a row, the
// offset is [NoOffset].
func (t *TypedTable[K, V]) GetRecord(ctx context.Context, key K) (r TypedRecord[K, V], ok bool, err error) {
	return t.get(key, func(k []byte) (Record, bool, error) { return t.table.Get(ctx, k) })
}

// GetRecordTx is GetRecord in a transaction; see [Tx.GetRecord].
func (t *TypedTable[K, V]) GetRecordTx(tx *Tx, key K) (r TypedRecord[K, V], ok bool, err error) {
	return t.get(key, func(k []byte) (Record, bool, error) { return tx.GetRecord(t.table, k) })
}

func (t *TypedTable[K, V]) get(key K, read func([]byte) (Record, bool, error)) (r TypedRecord[K, V], ok bool, err error) {
	r.Offset = NoOffset
	k, err := t.encodeKey(key)
	if err != nil {
		return r, false, err
	}
	row, ok, err := read(k)
	if err != nil || !ok {
		return r, false, err
	}
	r, err = t.topic.Decode(row)
	return r, err == nil, err
}

// encodeKey encodes a key. Every row has one, so nil is the empty key.
func (t *TypedTable[K, V]) encodeKey(key K) ([]byte, error) {
	k, err := t.topic.keys.Encode(key)
	if err != nil {
		return nil, t.topic.encodeError("key", err)
	}
	return nonNil(k), nil
}

// Put sets the value for key in a transaction of its own; see [Log.Update].
func (t *TypedTable[K, V]) Put(ctx context.Context, key K, value V) error {
	return t.table.topic.log.Update(ctx, func(tx *Tx) error { return t.PutTx(tx, key, value) })
}

// PutTx sets the value for key; see [Tx.Put]. A nil value does not delete the row.
func (t *TypedTable[K, V]) PutTx(tx *Tx, key K, value V) error {
	r, err := t.topic.Encode(key, value)
	if err != nil {
		return err
	}
	return tx.Put(t.table, nonNil(r.Key), r.Value)
}

// PutWithTTLTx is like PutTx, but the row expires after ttl; see [Tx.PutWithTTL].
func (t *TypedTable[K, V]) PutWithTTLTx(tx *Tx, key K, value V, ttl time.Duration) error {
	r, err := t.topic.Encode(key, value)
	if err != nil {
		return err
	}
	return tx.PutWithTTL(t.table, nonNil(r.Key), r.Value, ttl)
}

// Delete deletes the row for key, if any, in a transaction of its own; see [Log.Update].
func (t *TypedTable[K, V]) Delete(ctx context.Context, key K) error {
	return t.table.topic.log.Update(ctx, func(tx *Tx) error { return t.DeleteTx(tx, key) })
}

// DeleteTx deletes the row for key, if any; see [Tx.Delete].
func (t *TypedTable[K, V]) DeleteTx(tx *Tx, key K) error {
	k, err := t.encodeKey(key)
	if err != nil {
		return err
	}
	return tx.Delete(t.table, k)
}

// ExpectRowTx returns a [*ConflictError] unless the row for key has the given offset, or is missing
// if offset is [NoOffset]; see [Tx.ExpectRow].
func (t *TypedTable[K, V]) ExpectRowTx(tx *Tx, key K, offset Offset) error {
	k, err := t.encodeKey(key)
	if err != nil {
		return err
	}
	return tx.ExpectRow(t.table, k, offset)
}
