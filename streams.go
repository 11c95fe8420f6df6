package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/table/watch"
)

// Streams is a topic with one history of events for each key. It is safe for concurrent use, and needs no closing.
//
// The events of a key have the versions 1, 2, 3 and so on. A deletion takes the next version too, so no version is used twice.
// A stream is at the version of its last event or deletion, or at 0 if it has never had an event.
//
// A method whose name ends in Tx is part of a transaction. The others are not, even if a transaction's function calls them. An
// error of a codec matches [ErrInvalidRecord], or is a [*DecodeError].
type Streams[K, V any] struct {
	table  *Table
	topic  *TypedTopic[EventKey[K], V]
	keys   Codec[K]
	format streamkey.Format
}

// EventKey identifies an event of [Streams].
type EventKey[K any] struct {
	Stream  K
	Version int64
}

// Event is an event of [Streams]. If Tombstone is set, it is a deletion instead: discard what you have derived from the stream.
type Event[K, V any] = TypedRecord[EventKey[K], V]

// AnyVersion is the expected version of an append that does not depend on the stream's events.
const AnyVersion = stream.Any

// ErrStreamDeleting is returned by an append while [Streams.Delete] is removing a long history, or after it has failed to. Another
// call of Delete, or [Log.Erase], completes the deletion.
var ErrStreamDeleting = stream.ErrDeleting

// ErrStreamGap is matched by the error of a call that needs an event which its stream has lost, as after [Salvage].
var ErrStreamGap = stream.ErrGap

// VersionError is returned by an append to a stream that is not at the expected version, and by a read after a version that the
// stream has not reached. It matches [ErrConflict].
type VersionError struct {
	Topic            string
	Expected, Actual int64
}

// Error implements error. It omits the stream's key, which may be personal data.
func (e *VersionError) Error() string { return (*stream.VersionError)(e).Error() }

// Unwrap returns [ErrConflict].
func (e *VersionError) Unwrap() error { return ErrConflict }

// OpenStreams is like [OpenTable] for event streams. The topic is a table with a row for each event, so its number of partitions
// is fixed, and it keeps every event until [Streams.Delete].
//
// OpenStreams returns a [*ConfigError] if the topic exists and has no streams or another type of keys, if cfg sets RowTTL, or if
// keys is a [JSONCodec]. While a node or the server of a dialed Log runs release 0.7.0, the error matches [errors.ErrUnsupported].
func OpenStreams[K, V any](ctx context.Context, l *Log, name string, keys Codec[K], values Codec[V], cfg TopicConfig) (*Streams[K, V], error) {
	if err := keys.validate(); err != nil {
		return nil, topicError(name, err)
	}
	if keys.json != nil {
		return nil, topicError(name, &ConfigError{Property: keyShapeField, Value: "JSONCodec",
			Rule: "must have one encoding for each key: use StringCodec, IntCodec or TupleCodec"})
	}
	s := &Streams[K, V]{keys: keys, format: streamkey.NewFormat(keys.shape)}
	eventKeys := NewCodec(func(EventKey[K]) ([]byte, error) { return nil, errors.New(streamkey.RuleOnlyAppend) }, s.decodeKey)
	eventKeys.shape = s.format.Shape

	if err := instanceOf(l).checkStreamServer(ctx); err != nil {
		return nil, topicError(name, err)
	}
	cfg.Table, cfg.CleanupPolicy = true, cmp.Or(cfg.CleanupPolicy, Compact)
	topic, err := openTopic(ctx, l, name, eventKeys, values, cfg, s.format.Shape)
	if err != nil {
		return nil, err
	}
	if err := checkStreamTopic(topic.topic, s.format.Shape); err != nil { // OpenTable would give another table this shape
		return nil, topicError(name, err)
	}
	table, err := OpenTable(ctx, l, name, eventKeys, values, cfg)
	if err != nil {
		return nil, err
	}
	s.table, s.topic = table.table, table.topic
	return s, nil
}

// streamServer returns nil unless the Log is dialed.
func (in *instance) streamServer() stream.Server {
	if in.dialed() {
		return in.connection
	}
	return nil
}

func (in *instance) checkStreamServer(ctx context.Context) error {
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	if server := in.streamServer(); server != nil {
		return public(server.CheckStreams(ctx))
	}
	return nil
}

// checkStreamTopic returns an error unless a topic has streams with a key shape.
func checkStreamTopic(t *Topic, shape string) error {
	stored := topicOf(t).Given().KeyShape()
	switch {
	case !topicOf(t).HasStreams():
		return &ConfigError{Property: "name", Value: t.Name(), Rule: "must be a new topic, or one that OpenStreams has created"}
	case !keyshape.Compatible(stored, shape):
		return &ConfigError{Property: keyShapeField, Value: shape, Rule: fmt.Sprintf("must have the stored key shape %q, or the codec would miss the streams", stored)}
	}
	return nil
}

func (s *Streams[K, V]) decodeKey(row []byte) (EventKey[K], error) {
	encoded, version, err := s.format.Split(row)
	if err != nil {
		return EventKey[K]{}, err
	}
	key, err := s.keys.Decode(encoded)
	return EventKey[K]{key, version}, err
}

// Topic returns the topic, for consumers, groups, Process, Work and [OpenAggregate]. They get each stream's events in order, and
// one tombstone for each deletion. The topic rejects writes.
func (s *Streams[K, V]) Topic() *TypedTopic[EventKey[K], V] { return s.topic }

// Append adds events to the stream of key, all or none, and blocks until they are durable. It returns the stream's new version.
//
// It returns a [*VersionError] unless the stream is at the expected version, which is 0 for a new stream, or expected is
// [AnyVersion]. Without events, it only checks. It also returns [ErrStreamDeleting], [ErrStreamGap] if the event after the expected
// version is lost, and the errors of [Log.Update]. After [ErrOutcomeUnknown], a repetition with the same expected version cannot
// store the events twice, unless that is AnyVersion.
func (s *Streams[K, V]) Append(ctx context.Context, key K, expected int64, events ...V) (version int64, err error) {
	err = s.table.topic.log.Update(ctx, func(tx *Tx) (err error) {
		version, err = s.AppendTx(tx, key, expected, events...)
		return err
	})
	if err != nil {
		return 0, err
	}
	return version, nil
}

// AppendTx is Append in a transaction. If the stream changes before the commit, the transaction's function runs again.
func (s *Streams[K, V]) AppendTx(tx *Tx, key K, expected int64, events ...V) (int64, error) {
	of, err := s.stream(key)
	if err = cmp.Or(err, checkVersion("expected", expected, AnyVersion)); err != nil {
		return 0, tx.wrote(err)
	}
	values := make([][]byte, len(events))
	for i, event := range events {
		r, err := s.topic.encodeValue(nil, event)
		if err != nil {
			return 0, tx.wrote(err)
		}
		values[i] = r.Value
	}
	version, err := of.In(txOf(tx)).Append(expected, values)
	if len(events) == 0 {
		return version, tx.read(err)
	}
	return version, tx.wrote(err)
}

// Read iterates over the events of key that follow the version after; 0 selects all. If the stream was deleted after that version,
// the first element is the latest deletion.
//
// Read sees every append that was acknowledged before the iteration started, and waits for a cluster as [Table.Get] does. It holds
// no snapshot, so the loop may take any time. If the stream is deleted meanwhile, that deletion may follow some of the events.
//
// An error ends the iteration. It is a [*VersionError] if the stream has not reached the version after, as after a restore from an
// older backup, and [ErrStreamGap] at a lost event.
func (s *Streams[K, V]) Read(ctx context.Context, key K, after int64) iter.Seq2[Event[K, V], error] {
	return s.events(key, after, func(of *stream.Stream, yield stream.Yield) error { return of.Read(ctx, after, yield) })
}

// ReadTx is Read in a transaction, and sees its earlier appends. If the stream changes before the commit, the transaction's
// function runs again.
func (s *Streams[K, V]) ReadTx(tx *Tx, key K, after int64) iter.Seq2[Event[K, V], error] {
	read := func(of *stream.Stream, yield stream.Yield) error { return of.In(txOf(tx)).Read(after, yield) }
	return readEach(tx, s.events(key, after, read))
}

// Follow is like Read, but then blocks for each further event and deletion. It may skip events that have been deleted. An error,
// including the context's, ends the iteration. To resume, on any node and at any time, pass the version of the last element.
//
// A dialed Log downloads only this stream's events, and can have 4,096 loops at a time.
func (s *Streams[K, V]) Follow(ctx context.Context, key K, after int64) iter.Seq2[Event[K, V], error] {
	return s.events(key, after, func(of *stream.Stream, yield stream.Yield) error {
		err := of.Follow(engine.Persistent(ctx), instanceOf(s.table.topic.log).streamServer(), after, yield)
		if read, ok := err.(*watch.ReadError); ok {
			return corruptRecords(s.table.topic.Name(), read)
		}
		return err
	})
}

// events decodes what read yields. An event that cannot be decoded ends the iteration, because the later ones build on it.
func (s *Streams[K, V]) events(key K, after int64, read func(*stream.Stream, stream.Yield) error) iter.Seq2[Event[K, V], error] {
	of, invalid := s.stream(key)
	invalid = cmp.Or(invalid, checkVersion("after", after, 0))
	return func(yield func(Event[K, V], error) bool) {
		if invalid != nil {
			yield(Event[K, V]{}, invalid)
			return
		}
		err := read(of, func(version int64, r engine.Record) bool {
			e := Event[K, V]{Record: Record(r), Key: EventKey[K]{key, version}, Tombstone: r.Value == nil}
			var err error
			if !e.Tombstone {
				e.Value, err = s.topic.values.Decode(r.Value)
			}
			if err != nil {
				yield(Event[K, V]{Record: e.Record}, newDecodeError(&e.Record, "value", err))
				return false
			}
			return yield(e, nil)
		})
		if err != nil {
			yield(Event[K, V]{}, public(err))
		}
	}
}

// Delete deletes the events of key, if there are any, also on a full disk. [Log.Erase] then removes them and the key from the files.
// Only a SHA-256 digest of the key stays, with the version of the deletion, at which the stream can continue.
//
// A long history takes several transactions. The first hides it from Read, and the last tells followers and the topic's readers.
// After an error, call Delete again.
func (s *Streams[K, V]) Delete(ctx context.Context, key K) error {
	in := instanceOf(s.table.topic.log)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	of, err := s.stream(key)
	if err != nil {
		return err
	}
	return public(of.Delete(ctx, in.updates))
}

// DeleteTx is Delete in a transaction. It returns a [*TxTooLargeError] unless a tombstone for each event fits in one batch. By
// default, about 20,000 do.
func (s *Streams[K, V]) DeleteTx(tx *Tx, key K) error {
	of, err := s.stream(key)
	if err != nil {
		return tx.wrote(err)
	}
	return tx.wrote(of.In(txOf(tx)).Delete())
}

func (s *Streams[K, V]) stream(key K) (*stream.Stream, error) {
	encoded, err := s.keys.Encode(key)
	if err != nil {
		return nil, s.topic.encodeError("key", err)
	}
	of, err := stream.New(tableOf(s.table), s.format.Stream(encoded))
	return of, public(err)
}

func checkVersion(name string, version, least int64) error {
	if version < least || version == math.MaxInt64 {
		return &ConfigError{Property: name, Value: strconv.FormatInt(version, 10), Rule: "must be 0 or a version of the stream"}
	}
	return nil
}
