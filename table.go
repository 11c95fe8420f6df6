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

// Table is a topic with TopicConfig.Table as rows: of each key the newest record, unless that has no value,
// which deletes the row. A row changes with the next record of its key, whoever produces it: Tx.Put, a
// Producer, or a client of Kafka's. All methods may be called concurrently.
//
// A row is in the partition that KeyPartitioner, Kafka's default murmur2 partitioner, chooses for its key. A record
// for another partition is rejected with an *InvalidRecordError. Misplaced rows that an earlier version stored
// are found by Range and Watch only, and Tx.Delete deletes them.
type Table struct{ topic *Topic }

// Table returns a topic as a table. It returns ErrUnknownTopic, or a *ConfigError for a topic without
// TopicConfig.Table.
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

// partitions returns those of the topic, if it is a table.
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

// open returns the partitions with all their rows: what Rows returns later has those.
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

// partition returns the one that has the row of a key.
func (t *Table) partition(key []byte) (*Partition, error) {
	if key == nil {
		return nil, &InvalidRecordError{Topic: t.topic.name, Rule: "a row needs a key, which may be empty but not nil"}
	}
	parts, err := t.partitions()
	if err != nil {
		return nil, err
	}
	return parts[recordbatch.KeyPartition(key, int32(len(parts)))], nil
}

// record makes a row what a consumer would get. The bytes are the caller's.
func (t *Table) record(r *produce.Row) Record {
	t.notePlacement(r.Partition, r.Key)
	return Record{Topic: t.topic.name, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Time(), Key: r.Key, Value: r.Value, Headers: r.Headers}
}

// mapError tells an error of the store in the terms of the topic.
func (t *Table) mapError(err error) error {
	if errors.Is(err, store.ErrPartitionDropped) {
		err = ErrTopicDeleted
	}
	return t.topic.mapError(err)
}

// Get returns the row of a key, or false if there is none. What it returns is durable, and is the caller's.
//
// Get sees every write that was acknowledged before the call. In a cluster it confirms that with the partition's
// leader, and returns a *LeaderError if none responds before ctx ends, or within 5 s if ctx cannot end.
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
	if err := p.gone(); err != nil {
		return Record{}, false, err
	}
	row, ok, err := p.at.Row(ctx, key)
	if err != nil || !ok {
		return Record{}, false, p.mapError(err)
	}
	return t.record(&produce.Row{Partition: p.number, Row: row}), true, nil
}

// Range returns the rows with keys from one up to before another, in the order of the keys, as they all were
// at one moment: when the loop began. A nil bound is none. The records are durable, and are the caller's. An
// error comes with an empty Record, and ends it.
//
// Between two rows there may be 5 minutes since the loop began, not more. On a node of a cluster each partition
// is as it was at a moment of its own, and what the node has no replica of comes in pages, each of its own moment.
// Like Get, Range sees every write that was acknowledged before the loop began, or returns a *LeaderError.
func (t *Table) Range(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		s, err := t.look(ctx, from, to)
		if err != nil {
			yield(Record{}, err)
			return
		}
		s.each(ctx, yield)
	}
}

// tableLook is a loop over rows as they were at one moment.
type tableLook struct {
	t    *Table
	view engine.Rows
	rows *produce.Rows
	ends []Offset // the last one of each partition, or -1
}

func (t *Table) look(ctx context.Context, from, to []byte) (*tableLook, error) {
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
	s := &tableLook{t: t, view: view, ends: make([]Offset, len(parts))}
	for i, p := range parts {
		if s.ends[i], err = view.Newest(p); err != nil {
			return nil, t.mapError(errors.Join(err, view.Close()))
		}
	}
	s.rows = produce.NewRows(view, parts, bytes.Clone(from), bytes.Clone(to))
	return s, nil
}

// each hands out the rows, and reports whether the loop goes on behind them.
func (s *tableLook) each(ctx context.Context, yield func(Record, error) bool) bool {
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

func (s *tableLook) next(ctx context.Context) (produce.Row, bool, error) {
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

// Get returns the value of a row, or false if there is none, as it was when the update first read a row, with
// what the update has done itself. The value is the caller's. If the row has changed when the update is
// stored, the function runs again.
func (tx *Tx) Get(t *Table, key []byte) (value []byte, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return nil, false, err
	}
	defer tx.use.Unlock()
	if err := tx.has(t); err != nil {
		return nil, false, err
	}
	p, err := t.partition(key)
	if err != nil {
		return nil, false, err
	}
	value, ok, err = tx.do.Get(p.at, key)
	return value, ok, tx.fail(p.mapError(err))
}

// has returns an error if a table is not of the Log that is updated.
func (tx *Tx) has(t *Table) error {
	if t == nil || t.topic == nil {
		return &ConfigError{Property: "t", Value: "nil", Rule: "must be what Log.Table has returned"}
	}
	if t.topic.log != tx.log {
		return &ConfigError{Property: "t", Value: t.topic.name, Rule: "must be a table of the Log that is updated"}
	}
	return nil
}

// Range returns the rows with keys from one up to before another, in the order of the keys, as Get sees them
// when the loop begins. A nil bound is none. The records are the caller's; the Offset of what the update has
// put itself is -1. An error comes with an empty Record, and ends it.
//
// The function runs again if any row in the table's partitions has changed when the update is stored: a table
// that much is written to is better read by Get, or by Table.Range outside of the update.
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

// next returns the next one of rows, which it makes first.
func (tx *Tx) next(t *Table, rows **produce.Rows, from, to []byte) (r produce.Row, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return r, false, err
	}
	defer tx.use.Unlock()
	if *rows == nil {
		if err := tx.has(t); err != nil {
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

// Put sets the value of a row; nil is an empty one. It is Produce to the table's topic, with its errors.
func (tx *Tx) Put(t *Table, key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	if err := tx.has(t); err != nil {
		return err
	}
	if _, err := t.partition(key); err != nil {
		return err
	}
	return tx.Produce(Record{Topic: t.topic.name, Key: key, Value: value})
}

// Delete deletes a row, if there is one. It is Produce of a record without a value, with its errors. It also
// deletes copies of the row that an earlier version stored in other partitions, so it reads those partitions
// until they are known to have none.
func (tx *Tx) Delete(t *Table, key []byte) error {
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	if err := tx.has(t); err != nil {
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
