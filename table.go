package leat

import (
	"bytes"
	"context"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
)

// Table is a key-value view of a topic that has TopicConfig.Table set. The latest record of each
// key is a row, and a tombstone deletes the row. Any record updates the table, whether it comes
// from [Tx.Put], a [Producer] or a Kafka client. A Table is safe for concurrent use.
//
// A row lives in the partition that [KeyPartitioner], Kafka's default murmur2 partitioner, chooses
// for its key. A record for another partition is rejected with an [*InvalidRecordError]. Misplaced
// rows stored by an earlier version are visible only to Scan and Changes, and [Tx.Delete] deletes
// them.
//
// Rows expire if the topic has [TopicConfig].RowTTL set. Lookups, scans and the initial rows of
// Changes never include an expired row; see [Table.Changes] for later changes.
//
// Every read of the table of an [Aggregate] can return [ErrAggregateBehind].
type Table struct {
	topic       *Topic
	inner       any // *table.Table
	consistency table.Consistency
}

// Table returns the table of a topic. It returns [ErrUnknownTopic], or a [*ConfigError] if the
// topic does not have TopicConfig.Table set.
func (l *Log) Table(ctx context.Context, topic string) (*Table, error) {
	t, err := l.Topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	rows, err := instanceOf(l).tables.Open(ctx, topicOf(t))
	if err != nil {
		return nil, public(err)
	}
	return &Table{topic: t, inner: rows}, nil
}

// Topic returns the table's topic.
func (t *Table) Topic() *Topic { return t.topic }

// AllowStale returns the same table with a Get, a GetMany and a Scan that read this node's replica without a round trip to the leader.
// On a standalone Log it makes no difference, and neither does it for transactions, indexes or Changes.
//
// Such a read can miss recent writes, also the caller's own. It sees all that an ordinary Get would have seen 10 s earlier.
// In each partition, it sees nothing older than an earlier Get or Scan on this node did. If the node cannot be sure of
// that, or has no replica, it makes an ordinary read. A partition's first read after a pause of 10 s therefore takes a round trip.
// After at most 10 s without contact to the leader, reads wait for it, and then return a [*LeaderError].
//
// A dialed Log reads the replica of its server. If it reconnects to another node, its reads can go backwards.
func (t *Table) AllowStale() *Table { return &Table{t.topic, t.inner, table.Stale} }

// AllowBehind returns the same table with a Get, a GetMany and a Scan that never return [ErrAggregateBehind]. Use it for
// totals that cannot become current, as in a read-only Log or after their source was deleted. It undoes [Table.AllowStale].
func (t *Table) AllowBehind() *Table { return &Table{t.topic, t.inner, table.Unchecked} }

// Get returns the row for key, or false if there is none. The row is durable, and the caller owns
// its bytes.
//
// Get sees every write that was acknowledged and every transaction that was committed before the call.
// It does not wait for an open transaction. In a cluster it confirms its result with the partition's
// leader, and with the transaction coordinators if a transaction is writing the row. It returns a
// [*LeaderError] if they do not respond before ctx is done, or within about 5 s if ctx can never be canceled.
func (t *Table) Get(ctx context.Context, key []byte) (r Record, ok bool, err error) {
	row, ok, err := tableOf(t).Get(ctx, key, t.consistency)
	return Record(row), ok, public(err)
}

// GetMany is [Table.Get] for several keys, whose reads share a round trip: one for about each megabyte of rows, to all leaders
// at once. rows[i] is the row for keys[i] if found[i] is true. After an error it returns no rows.
//
// The rows are not necessarily from the same moment. For that, use [Tx.GetMany] in [Log.View].
func (t *Table) GetMany(ctx context.Context, keys ...[]byte) (rows []Record, found []bool, err error) {
	return withFound(tableOf(t).GetMany(ctx, keys, t.consistency))
}

// withFound converts the result of a read of several rows, in which a missing row is the zero value.
func withFound(rows []engine.Record, err error) ([]Record, []bool, error) {
	if err != nil {
		return nil, nil, public(err)
	}
	found := make([]bool, len(rows))
	for i := range rows {
		found[i] = rows[i].Topic != ""
	}
	return publicRecords(rows), found, nil
}

// Scan iterates over the rows in a key range, in the range's order, from a snapshot taken when
// iteration starts. The records are durable, and the caller owns their bytes. Iteration must finish
// within 5 minutes. An error is yielded with an empty Record and ends the iteration.
//
// Scan sees every write that Get would have seen when iteration started, or else yields a
// [*LeaderError]. In a cluster, each partition has its own snapshot, and a partition without a
// local replica is fetched in pages, each from a separate snapshot.
func (t *Table) Scan(ctx context.Context, keys KeyRange) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for r, err := range tableOf(t).Scan(ctx, keys.internal(), t.consistency) {
			if !yield(Record(r), public(err)) {
				return
			}
		}
	}
}

// KeyRange selects the rows with keys in [From, To), and their order. Keys compare as
// [bytes.Compare] does. The zero value selects all rows in ascending order.
type KeyRange struct {
	// From is the lowest key of the range.
	From []byte
	// To is the lowest key above the range. If it is nil, the range has no upper bound. If it is not
	// above From, the range is empty.
	To []byte
	// Reverse selects descending order. It does not change the meaning of From and To.
	Reverse bool
}

// Prefix returns the range of the keys that start with prefix. It copies prefix.
func Prefix(prefix []byte) KeyRange {
	keys := KeyRange{From: bytes.Clone(prefix)}
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			keys.To = append(prefix[:i:i], prefix[i]+1)
			break
		}
	}
	return keys
}

// internal returns a copy of the range for the lower layers, which retain its bounds.
func (k KeyRange) internal() storetype.KeyRange {
	return storetype.KeyRange{From: bytes.Clone(k.From), To: bytes.Clone(k.To), Reverse: k.Reverse}
}

// ExpiresAt returns a header that makes a record's row expire at t, rounded down to a millisecond,
// instead of after [TopicConfig].RowTTL. A table without RowTTL rejects the record with a [*ConfigError].
// Other topics ignore the header.
//
// Kafka producers can set it too: the key is leat-expires-at, and the value is Unix milliseconds as a
// decimal integer. With any other value, RowTTL applies and the partition's leader logs a warning. If a record
// has several such headers, the last one counts. A record without a timestamp expires only by this header.
func ExpiresAt(t time.Time) Header { return table.ExpiresAt(base.UnixMillis(t)) }
