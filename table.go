package leat

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Table is a key-value view of a topic that has TopicConfig.Table set. The latest record of each
// key is a row, and a tombstone deletes the row. Any record updates the table, whether it comes
// from [Tx.Put], a [Producer] or a Kafka client. A Table is safe for concurrent use.
//
// A row lives in the partition that [KeyPartitioner], Kafka's default murmur2 partitioner, chooses
// for its key. A record for another partition is rejected with an [*InvalidRecordError]. Misplaced
// rows stored by an earlier version are visible only to Range and Watch, and [Tx.Delete] deletes
// them.
type Table struct{ topic *Topic }

// Table returns the table of a topic. It returns [ErrUnknownTopic], or a [*ConfigError] if the
// topic does not have TopicConfig.Table set.
func (l *Log) Table(ctx context.Context, topic string) (*Table, error) {
	t, err := l.Topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	table := &Table{t}
	if _, err := table.open(); err != nil {
		return nil, err
	}
	return table, nil
}

// Topic returns the table's topic.
func (t *Table) Topic() *Topic { return t.topic }

// partitions returns the topic's partitions, or an error if the topic is not a table.
func (t *Table) partitions() ([]*Partition, error) {
	if t.topic.deleted.Load() {
		return nil, topicError(t.topic.name, ErrTopicDeleted)
	}
	s := t.topic.state.Load()
	if !s.config.Table {
		return nil, topicError(t.topic.name, &ConfigError{Property: tableProperty, Value: "false",
			Rule: "must be true for a table: set TopicConfig.Table"})
	}
	return s.partitions, nil
}

// open opens the local partitions, so that a later engine.Rows view includes all their rows, and
// returns all partitions.
func (t *Table) open() ([]engine.Partition, error) {
	parts, err := t.partitions()
	if err != nil {
		return nil, err
	}
	at := make([]engine.Partition, len(parts))
	for i, p := range parts {
		if _, err := p.local(); err != nil && !errors.Is(err, engine.ErrNoReplica) {
			return nil, err
		}
		at[i] = p.at
	}
	return at, nil
}

// partition returns the partition that holds the row for key.
func (t *Table) partition(key []byte) (*Partition, error) {
	if key == nil {
		return nil, &InvalidRecordError{Topic: t.topic.name, Rule: "row key must not be nil (it may be empty)"}
	}
	parts, err := t.partitions()
	if err != nil {
		return nil, err
	}
	return parts[recordbatch.KeyPartition(key, int32(len(parts)))], nil
}

// record converts a row to a Record. The caller owns the bytes.
func (t *Table) record(r *produce.Row) Record {
	t.notePlacement(r.Partition, r.Key)
	return Record{Topic: t.topic.name, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Time(), Key: r.Key, Value: r.Value, Headers: r.Headers}
}

// mapError translates a store error into this package's errors, adding the topic name.
func (t *Table) mapError(err error) error {
	if errors.Is(err, store.ErrPartitionDropped) {
		err = ErrTopicDeleted
	}
	return t.topic.mapError(err)
}

// Get returns the row for key, or false if there is none. The row is durable, and the caller owns
// its bytes.
//
// Get sees every write that was acknowledged before the call. In a cluster it confirms this with
// the partition's leader, and returns a [*LeaderError] if no leader responds before ctx is done, or
// within 5 s if ctx can never be canceled.
func (t *Table) Get(ctx context.Context, key []byte) (r Record, ok bool, err error) {
	l := t.topic.log
	if err := l.begin(ctx); err != nil {
		return Record{}, false, err
	}
	defer l.end()
	p, err := t.partition(key)
	if err != nil {
		return Record{}, false, err
	}
	if err := p.checkDeleted(); err != nil {
		return Record{}, false, err
	}
	row, ok, err := p.at.Row(ctx, key)
	if err != nil || !ok {
		return Record{}, false, p.mapError(err)
	}
	return t.record(&produce.Row{Partition: p.number, Row: row}), true, nil
}

// Range iterates over the rows with keys in [from, to), in key order, from a snapshot taken when
// iteration starts. A nil bound is unbounded. The records are durable, and the caller owns their
// bytes. Iteration must finish within 5 minutes. An error is yielded with an empty Record and ends
// the iteration.
//
// Like Get, Range sees every write that was acknowledged before iteration started, or yields a
// [*LeaderError]. In a cluster, each partition has its own snapshot, and a partition without a
// local replica is fetched in pages, each from a separate snapshot.
func (t *Table) Range(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		s, err := t.newScan(ctx, from, to)
		if err != nil {
			yield(Record{}, err)
			return
		}
		s.each(ctx, yield)
	}
}

// tableScan iterates over a snapshot of a table's rows.
type tableScan struct {
	t    *Table
	view engine.Rows
	rows *produce.Rows
	ends []Offset // last offset of each partition in the snapshot, or -1
}

func (t *Table) newScan(ctx context.Context, from, to []byte) (*tableScan, error) {
	l := t.topic.log
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	parts, err := t.open()
	if err != nil {
		return nil, err
	}
	view, err := l.engine.Rows(ctx, true)
	if err != nil {
		return nil, t.mapError(err)
	}
	s := &tableScan{t: t, view: view, ends: make([]Offset, len(parts))}
	for i, p := range parts {
		if s.ends[i], err = view.Newest(p); err != nil {
			return nil, t.mapError(errors.Join(err, view.Close()))
		}
	}
	s.rows = produce.NewRows(view, parts, bytes.Clone(from), bytes.Clone(to))
	return s, nil
}

// each yields the rows and reports whether iteration should continue after them.
func (s *tableScan) each(ctx context.Context, yield func(Record, error) bool) bool {
	end := sync.OnceValue(func() error {
		s.rows.Close()
		return s.view.Close()
	})
	defer end()
	for {
		r, ok, err := s.next(ctx)
		if err == nil && !ok {
			err = s.t.mapError(end())
		}
		if err != nil {
			yield(Record{}, err)
			return false
		}
		if !ok {
			return true
		}
		if !yield(s.t.record(&r), nil) {
			return false
		}
	}
}

func (s *tableScan) next(ctx context.Context) (produce.Row, bool, error) {
	if err := s.t.topic.log.begin(ctx); err != nil {
		return produce.Row{}, false, err
	}
	defer s.t.topic.log.end()
	r, ok, err := s.rows.Next()
	if err == nil {
		err = s.view.Durable()
	}
	return r, ok, s.t.mapError(err)
}

// Get returns the value for key, or false if there is no such row. It reads from a snapshot taken
// at the transaction's first read, and sees the transaction's own writes. The caller owns the
// value. If the row has changed by commit time, the transaction function runs again.
func (tx *Tx) Get(t *Table, key []byte) (value []byte, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return nil, false, err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return nil, false, err
	}
	p, err := t.partition(key)
	if err != nil {
		return nil, false, err
	}
	value, ok, err = tx.do.Get(p.at, key)
	return value, ok, tx.fail(p.mapError(err))
}

// checkTable returns an error unless t belongs to the transaction's Log.
func (tx *Tx) checkTable(t *Table) error {
	if t == nil || t.topic == nil {
		return &ConfigError{Property: "t", Value: "nil", Rule: "must be a table returned by Log.Table"}
	}
	if t.topic.log != tx.log {
		return &ConfigError{Property: "t", Value: t.topic.name, Rule: "must belong to the same Log as the transaction"}
	}
	return nil
}

// Range iterates over the rows with keys in [from, to), in key order, as Get sees them when
// iteration starts. A nil bound is unbounded. The caller owns the records. Rows written by the
// transaction itself have Offset -1. An error is yielded with an empty Record and ends the
// iteration.
//
// A change to any row in the table's partitions before the commit is a conflict, and the
// transaction function runs again. For a frequently written table, prefer Get, or [Table.Range]
// outside the transaction.
func (tx *Tx) Range(t *Table, from, to []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		var rows *produce.Rows
		defer func() {
			if rows != nil {
				rows.Close()
			}
		}()
		for {
			r, ok, err := tx.next(t, &rows, from, to)
			if err != nil {
				yield(Record{}, err)
				return
			}
			if !ok || !yield(t.record(&r), nil) {
				return
			}
		}
	}
}

// next returns the next row, creating the iterator *rows on the first call.
func (tx *Tx) next(t *Table, rows **produce.Rows, from, to []byte) (r produce.Row, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if *rows == nil {
		if err := tx.checkTable(t); err != nil {
			return r, false, err
		}
		parts, err := t.partitions()
		if err != nil {
			return r, false, err
		}
		at := make([]engine.Partition, len(parts))
		for i, p := range parts {
			at[i] = p.at
		}
		if *rows, err = tx.do.Range(at, bytes.Clone(from), bytes.Clone(to)); err != nil {
			return r, false, tx.fail(t.mapError(err))
		}
	}
	r, ok, err = (*rows).Next()
	return r, ok, tx.fail(t.mapError(err))
}

// Put sets the value for key. A nil value is stored as an empty value. Put produces a record to the
// table's topic and returns the same errors as [Tx.Produce].
func (tx *Tx) Put(t *Table, key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	if err := tx.checkTable(t); err != nil {
		return err
	}
	if _, err := t.partition(key); err != nil {
		return err
	}
	return tx.Produce(Record{Topic: t.topic.name, Key: key, Value: value})
}

// Delete deletes the row for key, if any. It produces a tombstone and returns the same errors as
// [Tx.Produce].
//
// Delete also removes copies of the row that an earlier version stored in other partitions, so it
// reads those partitions until they are known to have no misplaced rows.
func (tx *Tx) Delete(t *Table, key []byte) error {
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	if err := tx.checkTable(t); err != nil {
		return err
	}
	home, err := t.partition(key)
	if err != nil {
		return err
	}
	misplaced, err := t.misplacedCopies(tx.ctx, home, key)
	if err != nil {
		return tx.fail(err)
	}
	before := tx.do.Len()
	for _, number := range append(misplaced, -1) {
		if err := tx.do.AddTo(tx.ctx, &produce.Record{Topic: t.topic.name, Key: key}, number); err != nil {
			tx.do.Undo(before)
			return tx.fail(public(err))
		}
	}
	return nil
}
