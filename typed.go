package leat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/topic/policy"
)

// TypedTopic is a topic with keys of type K and values of type V. It is safe for concurrent use, and
// needs no closing. Its records are ordinary ones, which any client can read and write.
//
// A method whose name ends in Tx is part of a transaction. The others are not, even if a
// transaction's function calls them.
type TypedTopic[K, V any] struct {
	topic  *Topic
	keys   Codec[K]
	values Codec[V]
}

// OpenTopic returns a typed topic, and creates the topic with cfg if it does not exist. Several goroutines
// and nodes may open a topic at once. A new topic stores the shape of keys that are numbers, times or tuples, so that the
// commands and the console can show them. Only a table checks it.
//
// An existing topic keeps its config, except for the fields that cfg.AlterExisting applies. Without AlterExisting, OpenTopic
// returns a [*ConfigError] if cfg sets CleanupPolicy, Retention, RetentionBytes, DeleteRetention, MinCompactionLag or RowTTL to
// another value than the topic has. [Log.Alerts] reports every other difference with its remedy. That includes the zero
// fields of cfg, so every program that opens a topic should pass the same config.
//
// OpenTopic also returns a [*ConfigError] for an invalid codec, the errors of [Log.CreateTopic]
// other than ErrTopicExists, and with AlterExisting those of [Log.AlterTopic].
func OpenTopic[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTopic[K, V], error) {
	created := cfg
	if shape, _ := keyshape.Parse(keys.shape); shape.Converts() {
		created = cfg.withKeyShape(keys.shape)
	}
	t, err := openTopic(ctx, l, name, keys, values, created)
	if err != nil {
		return nil, err
	}
	if err := l.declare(ctx, t.topic, cfg); err != nil {
		return nil, err
	}
	return t, nil
}

// declare applies the config that the program declares for a topic, or reports where it differs.
func (l *Log) declare(ctx context.Context, t *Topic, cfg TopicConfig) error {
	if cfg.AlterExisting {
		if err := policy.Apply(ctx, l.admin, t.entry, cfg.internal()); err != nil {
			return public(err)
		}
	} else if !l.cfg.ReadOnly { // which deletes nothing
		if err := policy.Check(ctx, l.admin, t.entry, cfg.internal()); err != nil {
			return public(err)
		}
	}
	l.declarations.Declare(l.admin, t.entry, cfg.internal(), l.cfg.Logger)
	return nil
}

// openTopic looks a topic up, or creates it.
func openTopic[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTopic[K, V], error) {
	if err := cmp.Or(keys.validate(), values.validate()); err != nil {
		return nil, topicError(name, err)
	}
	t, err := l.Topic(ctx, name)
	if errors.Is(err, ErrUnknownTopic) {
		t, err = l.CreateTopic(ctx, name, cfg)
	}
	if errors.Is(err, ErrTopicExists) { // created concurrently
		t, err = l.Topic(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	return &TypedTopic[K, V]{t, keys, values}, nil
}

// Untyped returns the underlying topic.
func (t *TypedTopic[K, V]) Untyped() *Topic { return t.topic }

// Encode returns a record of the topic. Use it to add headers or a timestamp, or to produce with a
// [Producer]. The record is never a tombstone: a value that encodes to nil is stored as an empty
// value. For a tombstone, set the record's Value to nil.
//
// An error of a codec is wrapped, and also matches [ErrInvalidRecord].
func (t *TypedTopic[K, V]) Encode(key K, value V) (Record, error) {
	k, err := t.keys.Encode(key)
	if err != nil {
		return Record{}, t.encodeError("key", err)
	}
	v, err := t.values.Encode(value)
	if err != nil {
		return Record{}, t.encodeError("value", err)
	}
	return Record{Topic: t.topic.entry.Name, Key: k, Value: nonNil(v)}, nil
}

func (t *TypedTopic[K, V]) encodeError(field string, err error) error {
	return fmt.Errorf("%w: %w", &InvalidRecordError{Topic: t.topic.entry.Name, Rule: field + " cannot be encoded"}, err)
}

// nonNil returns b, or an empty slice if b is nil.
func nonNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// Decode decodes a record, which may be from another topic, such as a dead letter. If it returns a
// [*DecodeError], only the result's Record is set.
func (t *TypedTopic[K, V]) Decode(r Record) (TypedRecord[K, V], error) {
	key, err := t.keys.Decode(r.Key)
	if err != nil {
		return TypedRecord[K, V]{Record: r}, newDecodeError(&r, "key", err)
	}
	if r.Value == nil {
		return TypedRecord[K, V]{Record: r, Key: key, Tombstone: true}, nil
	}
	value, err := t.values.Decode(r.Value)
	if err != nil {
		return TypedRecord[K, V]{Record: r}, newDecodeError(&r, "value", err)
	}
	return TypedRecord[K, V]{Record: r, Key: key, Value: value}, nil
}

// DecodeAll decodes the records of an iterator, such as [Consumer.Records] or
// [ConsumerGroup.Records], and passes its errors on. After a [*DecodeError], the loop may continue
// with the next record.
func (t *TypedTopic[K, V]) DecodeAll(records iter.Seq2[Record, error]) iter.Seq2[TypedRecord[K, V], error] {
	return decodeEach(nil, records, t.Decode)
}

// decodeEach decodes the elements of seq. If invalid is not nil, it yields only that error.
func decodeEach[E, T any](invalid error, seq iter.Seq2[E, error], decode func(E) (T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if invalid != nil {
			yield(*new(T), invalid)
			return
		}
		for e, err := range seq {
			var typed T
			if err == nil {
				typed, err = decode(e)
			}
			if !yield(typed, err) {
				return
			}
		}
	}
}

// Produce produces a record and blocks until it is durable, like [Producer.ProduceSync]. Concurrent
// calls are batched: all typed topics of a Log share one Producer with default options. On error,
// the offset is -1.
func (t *TypedTopic[K, V]) Produce(ctx context.Context, key K, value V) (RecordMetadata, error) {
	failed := RecordMetadata{Topic: t.topic.entry.Name, Offset: -1}
	r, err := t.Encode(key, value)
	if err != nil {
		return failed, err
	}
	p, err := t.topic.log.sharedProducer(ctx)
	if err != nil {
		return failed, err
	}
	stored, err := p.ProduceSync(ctx, r)
	if err != nil {
		return failed, err
	}
	return stored[0], nil
}

// sharedProducer returns the producer of the typed topics, creating it on first use.
func (l *Log) sharedProducer(ctx context.Context) (*Producer, error) {
	if p := l.producer.Load(); p != nil {
		return p, nil
	}
	p, err := l.newProducer(ctx, nil)
	if err == nil && !l.producer.CompareAndSwap(nil, p) {
		return l.producer.Load(), p.Close()
	}
	return p, err
}

// ProduceTx adds a record to a transaction; see [Tx.Produce].
func (t *TypedTopic[K, V]) ProduceTx(tx *Tx, key K, value V) error {
	if !tx.inner.BelongsTo(t.topic.log.updates) {
		return tx.wrote(&ConfigError{Property: "t", Value: t.topic.entry.Name, Rule: "must belong to the same Log as the transaction"})
	}
	r, err := t.Encode(key, value)
	if err != nil {
		return tx.wrote(err)
	}
	return tx.Produce(r)
}

// Process is [Log.Process] for this topic. fn also receives tombstones.
//
// A record that cannot be decoded is not retried. With [WithDeadLetters] it becomes a dead letter;
// otherwise Process stops at the record, and its error wraps the [*DecodeError].
func (t *TypedTopic[K, V]) Process(ctx context.Context, group string, fn func(tx *Tx, r TypedRecord[K, V]) error, opts ...GroupOption) error {
	if fn == nil {
		return errNoFunction
	}
	return t.topic.log.Process(ctx, group, []string{t.topic.entry.Name}, func(tx *Tx, r Record) error {
		typed, err := t.Decode(r)
		if err != nil {
			return Reject(err)
		}
		return fn(tx, typed)
	}, opts...)
}

// Work is [Log.Work] for this topic; r is the decoded record of j. A record that cannot be decoded
// becomes a dead letter without further attempts, as after [Reject]. fn also receives tombstones.
func (t *TypedTopic[K, V]) Work(ctx context.Context, group string, fn func(ctx context.Context, j *Job, r TypedRecord[K, V]) error, opts ...WorkOption) error {
	if fn == nil {
		return errNoFunction
	}
	return t.topic.log.Work(ctx, group, []string{t.topic.entry.Name}, func(ctx context.Context, j *Job) error {
		typed, err := t.Decode(j.Record)
		if err != nil {
			return Reject(err)
		}
		return fn(ctx, j, typed)
	}, opts...)
}

// TypedRecord is a record, or a table's row, with its key and value decoded.
type TypedRecord[K, V any] struct {
	// Record is the record as it is stored.
	Record
	// Key and Value are decoded from Record.Key and Record.Value.
	Key   K
	Value V
	// Tombstone reports that the record has no value, and so deletes Key from a table or compacted
	// topic. Value is then the zero value. An empty value is not a tombstone: the codec decodes it.
	Tombstone bool
}

// TypedChange is a [Change] with its record decoded.
type TypedChange[K, V any] struct {
	Change
	// Key is set for ChangePut and ChangeDelete, and Value for ChangePut.
	Key   K
	Value V
}

// DecodeError reports a record whose key or value a [Codec] has rejected.
type DecodeError struct {
	// Topic, Partition and Offset identify the record. Offset is -1 for an uncommitted row.
	Topic     string
	Partition int32
	Offset    Offset
	// Key is the encoded key of the record. The error's text omits it, because it may be personal data.
	Key string
	// Field is "key", "value", or "index value" if the function or the codec of an [Index] has failed.
	Field string
	// Err is the error of the codec.
	Err error
}

func newDecodeError(r *Record, field string, err error) error {
	return &DecodeError{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Key: string(r.Key), Field: field, Err: err}
}

// Error implements error.
func (e *DecodeError) Error() string {
	return fmt.Sprintf("leat: decoding the %s of topic %q partition %d offset %d: %v", e.Field, e.Topic, e.Partition, e.Offset, e.Err)
}

// Unwrap returns the error of the codec.
func (e *DecodeError) Unwrap() error { return e.Err }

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
// [*ConfigError] for a codec with another shape, unless cfg.ReplaceKeyShape allows the change. Fields may be renamed, but
// not reordered. The table rejects a row whose key cannot have the shape, with [ErrInvalidRecord].
// A codec from [NewCodec] has no shape, and opens any table. A table without a shape adopts that of keys;
// if the Log cannot store it within 2 s, OpenTable logs a warning and succeeds.
func OpenTable[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTable[K, V], error) {
	cfg.Table, cfg.CleanupPolicy = true, cmp.Or(cfg.CleanupPolicy, Compact)
	topic, err := openTopic(ctx, l, name, keys, values, cfg.withKeyShape(keys.shape))
	if errors.Is(err, ErrInvalidConfig) { // the server of a dialed Log may be too old for shapes; any other error recurs
		topic, err = openTopic(ctx, l, name, keys, values, cfg)
	}
	if err != nil {
		return nil, err
	}
	table, err := l.Table(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := l.adoptKeyShape(ctx, topic.topic, keys.shape, cfg.ReplaceKeyShape); err != nil {
		return nil, err
	}
	if err := l.declare(ctx, topic.topic, cfg); err != nil {
		return nil, err
	}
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
		return tx.wrote(err)
	}
	return tx.Put(t.table, nonNil(r.Key), r.Value)
}

// PutWithTTLTx is like PutTx, but the row expires after ttl; see [Tx.PutWithTTL].
func (t *TypedTable[K, V]) PutWithTTLTx(tx *Tx, key K, value V, ttl time.Duration) error {
	r, err := t.topic.Encode(key, value)
	if err != nil {
		return tx.wrote(err)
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
		return tx.wrote(err)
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

// TypedRange selects rows of a [TypedTable], as a [KeyRange] does for a Table. It starts from
// [TypedTable.All] or [TypedTable.Prefix]; From, To and Reverse return modified copies. If a bound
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
	prefix, err := t.topic.keys.prefix(t.table.topic.entry.Name, "key", leading, t.encodeKey)
	return TypedRange[K, V]{t, Prefix(prefix), bytes.Clone(prefix), err}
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
	return r.table.topic.keys.bound(r.table.table.topic.entry.Name, method, key, r.prefix, r.table.encodeKey)
}

// Reverse selects descending order. It does not change the meaning of From and To.
func (r TypedRange[K, V]) Reverse() TypedRange[K, V] {
	r.keys.Reverse = true
	r.err = cmp.Or(r.err, r.table.topic.keys.checkOrdered(r.table.table.topic.entry.Name, "Reverse"))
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
