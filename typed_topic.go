package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"

	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/topic/policy"
	"github.com/leatlog/leat/internal/topic/produce"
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
// and nodes may open a topic at once. A new topic stores the shape of keys that are numbers, times, tuples or JSON. If the
// topic has a shape, OpenTopic checks it as [OpenTable] does. A new or existing topic also stores the shape of values that are
// numbers, times or tuples, by which the console and the CLI show them. Another built-in codec replaces that shape.
//
// An existing topic keeps its config, except for the fields that cfg.AlterExisting applies. Without AlterExisting, OpenTopic
// returns a [*ConfigError] if cfg sets CleanupPolicy, Retention, RetentionBytes, DeleteRetention, MinCompactionLag or RowTTL to
// another value than the topic has. [Log.Alerts] reports every other difference with its remedy. That includes the zero
// fields of cfg, so every program that opens a topic should pass the same config.
//
// OpenTopic also returns a [*ConfigError] for an invalid codec, the errors of [Log.CreateTopic]
// other than ErrTopicExists, and with AlterExisting those of [Log.AlterTopic].
func OpenTopic[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTopic[K, V], error) {
	in := instanceOf(l)
	shape := keys.keyShape()
	if shape == keyshape.String { // what every tool assumes of a topic without a shape
		shape = ""
	}
	t, err := openTopic(ctx, l, name, keys, values, cfg, shape)
	if err != nil {
		return nil, err
	}
	if topicOf(t.topic).Given().KeyShape() != "" {
		if err := in.adoptKeyShape(ctx, t.topic, keys.keyShape(), cfg.ReplaceKeyShape); err != nil {
			return nil, err
		}
	}
	if err := in.declare(ctx, t.topic, cfg); err != nil {
		return nil, err
	}
	t.adoptValueShape(ctx)
	return t, nil
}

// declare applies the config that the program declares for a topic, or reports where it differs.
func (in *instance) declare(ctx context.Context, t *Topic, cfg TopicConfig) error {
	if topicOf(t).Config().Aggregate { // a reader has no say in its config
		return nil
	}
	if cfg.AlterExisting {
		if err := policy.Apply(ctx, in.admin, topicOf(t), cfg.internal()); err != nil {
			return public(err)
		}
	} else if !in.cfg.ReadOnly { // which deletes nothing
		if err := policy.Check(ctx, in.admin, topicOf(t), cfg.internal()); err != nil {
			return public(err)
		}
	}
	in.declarations.Declare(in.admin, topicOf(t), cfg.internal(), in.cfg.Logger)
	return nil
}

// openTopic looks a topic up, or creates it with a key shape and the shape of values.
func openTopic[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig, shape string) (*TypedTopic[K, V], error) {
	if err := cmp.Or(keys.validate(), values.validate()); err != nil {
		return nil, topicError(name, err)
	}
	t, err := l.Topic(ctx, name)
	if errors.Is(err, ErrUnknownTopic) {
		t, err = l.CreateTopic(ctx, name, cfg.withShapes(shape, values.valueShape()))
	}
	if errors.Is(err, ErrInvalidConfig) { // a server of 0.7.0 rejects the type of JSON keys and a value shape; any other error recurs
		bare, _ := keyshape.CutJSON(shape)
		t, err = l.CreateTopic(ctx, name, cfg.withShapes(bare, ""))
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

// Encode returns a record of the topic. Use it to produce with a [Producer].
// The record is never a tombstone: a value that encodes to nil is stored as an empty
// value. For a tombstone, set the record's Value to nil.
//
// An error of a codec is wrapped, and also matches [ErrInvalidRecord].
func (t *TypedTopic[K, V]) Encode(key K, value V) (Record, error) {
	k, err := t.encodeKey(key)
	if err != nil {
		return Record{}, err
	}
	return t.encodeValue(k, value)
}

// encodeValue is Encode for an encoded key.
func (t *TypedTopic[K, V]) encodeValue(k []byte, value V) (Record, error) {
	v, err := t.values.Encode(value)
	if err != nil {
		return Record{}, t.encodeError("value", err)
	}
	return Record{Topic: topicOf(t.topic).Name, Key: k, Value: nonNil(v)}, nil
}

func (t *TypedTopic[K, V]) encodeKey(key K) ([]byte, error) {
	k, err := t.keys.Encode(key)
	if err != nil {
		return nil, t.encodeError("key", err)
	}
	return k, nil
}

func (t *TypedTopic[K, V]) encodeError(field string, err error) error {
	return fmt.Errorf("%w: %w", &InvalidRecordError{Topic: topicOf(t.topic).Name, Rule: field + " cannot be encoded"}, err)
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
	return t.decodeWith(r, t.values.Decode)
}

func (t *TypedTopic[K, V]) decodeWith(r Record, decodeValue func([]byte) (V, error)) (TypedRecord[K, V], error) {
	key, err := t.keys.Decode(r.Key)
	if err != nil {
		return TypedRecord[K, V]{Record: r}, newDecodeError(&r, "key", err)
	}
	if r.Value == nil {
		return TypedRecord[K, V]{Record: r, Key: key, Tombstone: true}, nil
	}
	value, err := decodeValue(r.Value)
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
// the offset is -1. The record gets the given headers, such as [NotBefore].
//
// A loop of calls waits for one fsync each. Use [TypedTopic.ProduceAll] instead.
func (t *TypedTopic[K, V]) Produce(ctx context.Context, key K, value V, headers ...Header) (RecordMetadata, error) {
	stored, err := t.ProduceRecords(ctx, TypedRecord[K, V]{Key: key, Value: value, Headers: headers})
	if err != nil {
		return RecordMetadata{Topic: topicOf(t.topic).Name, Offset: -1}, err
	}
	return stored[0], nil
}

// ProduceRecords is [Producer.ProduceSync] for typed records, of which it uses Key, Value, Tombstone, Headers and Timestamp.
// If one of them cannot be encoded, it produces none.
func (t *TypedTopic[K, V]) ProduceRecords(ctx context.Context, rs ...TypedRecord[K, V]) ([]RecordMetadata, error) {
	encoded, err := t.encodeRecords(rs)
	if err != nil {
		return nil, err
	}
	p, err := instanceOf(t.topic.log).sharedProducer(ctx)
	if err != nil {
		return nil, err
	}
	return p.ProduceSync(ctx, encoded...)
}

func (t *TypedTopic[K, V]) encodeRecords(rs []TypedRecord[K, V]) (encoded []Record, err error) {
	encoded = make([]Record, len(rs))
	for i := range rs {
		from, to := &rs[i], &encoded[i]
		if from.Tombstone {
			to.Topic = topicOf(t.topic).Name
			to.Key, err = t.encodeKey(from.Key)
		} else {
			*to, err = t.Encode(from.Key, from.Value)
		}
		if err != nil {
			return nil, err
		}
		to.Headers, to.Timestamp = from.Headers, from.Timestamp
	}
	return encoded, nil
}

// ProduceAll produces a record for each key and value of a sequence, in batches, and blocks until all are durable. The
// sequence may be of any length, and may reuse its memory.
//
// ProduceAll is not atomic. It stops soon after the first error, and returns that; any of the other records may have been stored.
// For all or nothing, call [TypedTopic.ProduceTx] in [Log.Update].
func (t *TypedTopic[K, V]) ProduceAll(ctx context.Context, records iter.Seq2[K, V]) error {
	return t.produceAll(ctx, records, t.Encode)
}

func (t *TypedTopic[K, V]) produceAll(ctx context.Context, records iter.Seq2[K, V], encode func(K, V) (Record, error)) error {
	if records == nil {
		return &ConfigError{Property: "records", Value: "nil", Rule: "must be a sequence"}
	}
	if err := contextError(ctx); err != nil {
		return err
	}
	p, err := instanceOf(t.topic.log).sharedProducer(ctx)
	if err != nil {
		return err
	}
	if err := instanceOf(p.log).callouts.CheckWait(producerOf(p)); err != nil {
		return err
	}
	if producerOf(p).Closed() {
		return ErrClosed
	}
	// Flush would also wait for the records of other calls, whose partitions may be unavailable.
	var first atomic.Pointer[error]
	var open atomic.Int64 // records without a result, and 1 for the loop
	done := make(chan struct{})
	end := produceCallback(func(_ RecordMetadata, err error) {
		if err != nil {
			first.CompareAndSwap(nil, new(err))
		}
		if open.Add(-1) == 0 {
			close(done)
		}
	})
	open.Add(1)
	for key, value := range records {
		open.Add(1)
		r, err := encode(key, value)
		if err == nil {
			err = p.add(ctx, &r, end, produce.Callback)
		}
		if err != nil {
			end(RecordMetadata{}, err)
		}
		if first.Load() != nil {
			break
		}
	}
	end(RecordMetadata{}, nil)
	select {
	case <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	return *cmp.Or(first.Load(), &err)
}

// sharedProducer returns the producer of the typed topics, creating it on first use.
func (in *instance) sharedProducer(ctx context.Context) (*Producer, error) {
	if p := in.producer.Load(); p != nil {
		return p, nil
	}
	p, err := in.newProducer(ctx, nil)
	if err == nil && !in.producer.CompareAndSwap(nil, p) {
		return in.producer.Load(), p.Close()
	}
	return p, err
}

// ProduceTx adds a record with the given headers, such as [NotBefore], to a transaction; see [Tx.Produce].
func (t *TypedTopic[K, V]) ProduceTx(tx *Tx, key K, value V, headers ...Header) error {
	return t.ProduceRecordsTx(tx, TypedRecord[K, V]{Key: key, Value: value, Headers: headers})
}

// ProduceRecordsTx is [TypedTopic.ProduceRecords] in a transaction.
func (t *TypedTopic[K, V]) ProduceRecordsTx(tx *Tx, rs ...TypedRecord[K, V]) error {
	if !txOf(tx).BelongsTo(instanceOf(t.topic.log).updates) {
		return tx.wrote(&ConfigError{Property: "t", Value: topicOf(t.topic).Name, Rule: "must belong to the same Log as the transaction"})
	}
	encoded, err := t.encodeRecords(rs)
	if err != nil {
		return tx.wrote(err)
	}
	return tx.Produce(encoded...)
}

// Process is [Log.Process] for this topic. fn also receives tombstones.
//
// A record that cannot be decoded is not retried. With [WithDeadLetters] it becomes a dead letter;
// otherwise Process stops at the record, and its error wraps the [*DecodeError].
func (t *TypedTopic[K, V]) Process(ctx context.Context, group string, fn func(tx *Tx, r TypedRecord[K, V]) error, opts ...GroupOption) error {
	if fn == nil {
		return errNoFunction
	}
	return t.topic.log.Process(ctx, group, []string{topicOf(t.topic).Name}, func(tx *Tx, r Record) error {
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
	return t.topic.log.Work(ctx, group, []string{topicOf(t.topic).Name}, func(ctx context.Context, j *Job) error {
		typed, err := t.Decode(j.Record)
		if err != nil {
			return Reject(err)
		}
		return fn(ctx, j, typed)
	}, opts...)
}

// TypedRecord is a record, or a table's row, with its key and value decoded.
type TypedRecord[K, V any] struct {
	// Record is the record as it is stored. To produce a record, set only its Headers and Timestamp.
	Record
	// Key and Value are decoded from Record.Key and Record.Value.
	Key   K
	Value V
	// Tombstone reports that the record has no value, and so deletes Key from a table or compacted
	// topic. Value is then the zero value. An empty value is not a tombstone: the codec decodes it.
	Tombstone bool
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
