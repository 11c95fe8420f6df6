package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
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

// OpenTopic returns a typed topic, and creates the topic with cfg if it does not exist. An existing
// topic keeps its config; change it with [Log.AlterTopic]. Several goroutines and nodes may open a
// topic at once.
//
// OpenTopic returns a [*ConfigError] for an invalid codec, and the errors of [Log.CreateTopic]
// other than ErrTopicExists.
func OpenTopic[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*TypedTopic[K, V], error) {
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
		return &ConfigError{Property: "t", Value: t.topic.entry.Name, Rule: "must belong to the same Log as the transaction"}
	}
	r, err := t.Encode(key, value)
	if err != nil {
		return err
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
