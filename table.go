package leat

import (
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/internal/txbuf"
)

// Table is a key-value view of a topic that has TopicConfig.Table set. The latest record of each
// key is a row, and a tombstone deletes the row. Any record updates the table, whether it comes
// from [Tx.Put], a [Producer] or a Kafka client. A Table is safe for concurrent use.
//
// A row lives in the partition that [KeyPartitioner], Kafka's default murmur2 partitioner, chooses
// for its key. A record for another partition is rejected with an [*InvalidRecordError]. Misplaced
// rows stored by an earlier version are visible only to Scan and Watch, and [Tx.Delete] deletes
// them.
//
// Rows expire if the topic has [TopicConfig].RowTTL set. Lookups, scans and the initial rows of Watch
// and Changes never include an expired row; see [Table.Changes] for later changes.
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
	if t.topic.entry.Deleted() {
		return nil, topicError(t.topic.entry.Name, ErrTopicDeleted)
	}
	if !t.topic.entry.Config().Table {
		return nil, topicError(t.topic.entry.Name, &ConfigError{Property: topicconfig.TableProperty, Value: "false",
			Rule: "must be true for a table: set TopicConfig.Table"})
	}
	return t.topic.partitions(), nil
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
		at[i] = p.entry.At
	}
	return at, nil
}

// partition returns the partition that holds the row for key.
func (t *Table) partition(key []byte) (*Partition, error) {
	if key == nil {
		return nil, &InvalidRecordError{Topic: t.topic.entry.Name, Rule: "row key must not be nil (it may be empty)"}
	}
	parts, err := t.partitions()
	if err != nil {
		return nil, err
	}
	return parts[recordbatch.KeyPartition(key, int32(len(parts)))], nil
}

// record converts a row to a Record. The caller owns the bytes.
func (t *Table) record(r *txbuf.Row) Record {
	t.notePlacement(r.Partition, r.Key)
	return Record{Topic: t.topic.entry.Name, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Time(), Key: r.Key, Value: r.Value, Headers: r.Headers}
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
// On a standalone Log, Get is linearizable. In a cluster it sees every write that the partition's leader
// had applied before the call, which it confirms with that leader. It returns a [*LeaderError] if no
// leader responds before ctx is done, or within 5 s if ctx can never be canceled.
//
// Get never waits for a transaction, so in a cluster it misses a committed one until the marker reaches
// the row's partition. That can be after a Kafka client's commit has returned, or after a reader has seen
// the transaction in another partition. [Log.Update] waits for its markers, unless they take seconds or
// its coordinator fails. For a linearizable read on any node, use [Log.View].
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
	check := t.startExpiryCheck()
	row, ok, err := p.entry.At.Row(ctx, key)
	if err != nil || !ok || check.expired(t, &row) {
		return Record{}, false, p.mapError(err)
	}
	return t.record(&txbuf.Row{Partition: p.entry.Number, Row: row}), true, nil
}

// Range is [Table.Scan] of the keys in [from, to), in ascending order. A nil bound is unbounded.
func (t *Table) Range(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return t.Scan(ctx, KeyRange{From: from, To: to})
}

// Scan iterates over the rows in a key range, in the range's order, from a snapshot taken when
// iteration starts. The records are durable, and the caller owns their bytes. Iteration must finish
// within 5 minutes. An error is yielded with an empty Record and ends the iteration.
//
// Scan sees every write that Get would have seen when iteration started, or else yields a
// [*LeaderError]. In a cluster, each partition has its own snapshot, and a partition without a
// local replica is fetched in pages, each from a separate snapshot. If the leader of such a
// partition runs a version without reverse scans, a reverse scan yields an error that matches
// [errors.ErrUnsupported].
func (t *Table) Scan(ctx context.Context, keys KeyRange) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		s, err := t.newScan(ctx, keys)
		if err != nil {
			yield(Record{}, err)
			return
		}
		s.each(ctx, yield)
	}
}

// tableScan iterates over a snapshot of a table's rows.
type tableScan struct {
	t      *Table
	view   engine.Rows
	rows   *txbuf.Rows
	expiry expiryCheck
}

func (t *Table) newScan(ctx context.Context, keys KeyRange) (*tableScan, error) {
	l := t.topic.log
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	parts, err := t.open()
	if err != nil {
		return nil, err
	}
	check := t.startExpiryCheck()
	view, err := l.committer.Rows(ctx, true)
	if err != nil {
		return nil, t.mapError(err)
	}
	for _, p := range parts { // chooses between the replica and the leader before the first row
		if _, err := view.Newest(p); err != nil {
			return nil, t.mapError(errors.Join(err, view.Close()))
		}
	}
	return &tableScan{t: t, view: view, rows: txbuf.NewRows(view, parts, keys.internal()), expiry: check}, nil
}

// each yields the rows and closes the scan.
func (s *tableScan) each(ctx context.Context, yield func(Record, error) bool) {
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
			return
		}
		if !ok || !yield(s.t.record(&r), nil) {
			return
		}
	}
}

func (s *tableScan) next(ctx context.Context) (txbuf.Row, bool, error) {
	if err := s.t.topic.log.begin(ctx); err != nil {
		return txbuf.Row{}, false, err
	}
	defer s.t.topic.log.end()
	r, ok, err := s.rows.Next()
	for ok && s.expiry.expired(s.t, &r.Row) {
		if err := ctx.Err(); err != nil {
			return txbuf.Row{}, false, err
		}
		r, ok, err = s.rows.Next()
	}
	if err == nil {
		err = s.view.Durable()
	}
	return r, ok, s.t.mapError(err)
}
