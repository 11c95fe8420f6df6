package leat

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/catalog"
)

// NoOffset is the expected offset of a row that must not exist, or of a partition that must never
// have had a record.
const NoOffset Offset = base.NoOffset

// ErrConflict is matched by a [*ConflictError].
var ErrConflict = errors.New("leat: offset is not the expected one")

// ConflictError is returned by [Tx.ExpectRow] and [Tx.ExpectPartition] for a row or partition that is
// not at the expected offset. It matches [ErrConflict].
type ConflictError struct {
	Topic     string
	Partition int32
	// Key is the row's key, or nil for a partition.
	Key []byte
	// Expected and Actual are record offsets, or [NoOffset].
	Expected, Actual Offset
}

// Error implements error.
func (e *ConflictError) Error() string {
	if e.Key != nil {
		return fmt.Sprintf("leat: table %q key %q is at offset %d, expected %d", e.Topic, e.Key, e.Actual, e.Expected)
	}
	return fmt.Sprintf("leat: topic %q partition %d is at offset %d, expected %d", e.Topic, e.Partition, e.Actual, e.Expected)
}

// Unwrap returns [ErrConflict].
func (e *ConflictError) Unwrap() error { return ErrConflict }

// ExpectRow returns a [*ConflictError] unless the row for key has the given offset. [NoOffset] expects
// that there is no row. The offset comes from an earlier read, such as [Table.Get], or from
// [Log.UpdateWithMetadata].
//
// Return the error from the transaction function: [Log.Update] then stores nothing, and returns it
// without a retry. If the row changes between ExpectRow and the commit, the function runs again, and
// ExpectRow then fails.
//
// ExpectRow must precede the transaction's own writes to the row. In [Log.Process] it behaves like
// [Tx.GetRecord].
func (tx *Tx) ExpectRow(t *Table, key []byte, offset Offset) error {
	if err := checkExpected(offset); err != nil {
		return err
	}
	r, ok, err := tx.GetRecord(t, key)
	if err != nil {
		return err
	}
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	p, err := t.partition(key)
	if err != nil {
		return err
	}
	if tx.do.WroteSince(tx.first, p.entry.At, key) {
		return topicError(t.topic.entry.Name, &ConfigError{Property: "key", Value: strconv.Quote(string(key)),
			Rule: "must not have been written by the transaction: call ExpectRow first"})
	}
	if !ok {
		r.Offset = NoOffset
	}
	if r.Offset != offset {
		return &ConflictError{Topic: t.topic.entry.Name, Partition: p.entry.Number, Key: append([]byte{}, key...), Expected: offset, Actual: r.Offset}
	}
	return nil
}

// ExpectPartition returns a [*ConflictError] unless the last committed record of a partition has the
// given offset. [NoOffset] expects that the partition has never had a record. The offset is that of the
// last record consumed with read_committed, or comes from [Log.UpdateWithMetadata]. Transaction markers,
// aborted records and the transaction's own records do not count. [Tx.Produce] chooses a record's
// partition with [KeyPartitioner].
//
// Return the error from the transaction function: [Log.Update] then stores nothing, and returns it
// without a retry. If a record is committed between ExpectPartition and the commit, the function runs
// again, and ExpectPartition then fails. So of several transactions that expect the same offset and
// append, only one commits. The commit waits for open Kafka transactions in the partition.
//
// From the first such append on, the partition remembers the offset even after retention or compaction
// has removed the record. Until then, and after a restore from a cluster backup, an offset that they have
// removed counts as a committed record, even if it was aborted; [ConflictError.Actual] reports it. The
// first append also raises the on-disk format and a cluster's metadata version, which prevents a
// downgrade. While any node is too old, the error matches [errors.ErrUnsupported].
//
// Topic auto-creation and its errors are those of Tx.Produce. In [Log.Process], if an earlier record's
// transaction has appended to the partition and is not committed yet, ExpectPartition returns an error,
// and Process commits that transaction and runs the function again.
func (tx *Tx) ExpectPartition(tp TopicPartition, offset Offset) error {
	if err := checkExpected(offset); err != nil {
		return err
	}
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	last, err := tx.do.LastRecord(tx.ctx, tp.Topic, tp.Partition, offset, tx.first)
	if err != nil {
		return tx.fail(public(catalog.PartitionError(tp.Topic, tp.Partition, err)))
	}
	if last != offset {
		return &ConflictError{Topic: tp.Topic, Partition: tp.Partition, Expected: offset, Actual: last}
	}
	return nil
}

func checkExpected(offset Offset) error {
	if offset < NoOffset {
		return &ConfigError{Property: "offset", Value: fmt.Sprint(int64(offset)), Rule: "must be a record's offset or NoOffset"}
	}
	return nil
}

// UpdateWithMetadata is like [Log.Update], and also returns where the transaction's records were
// stored: one entry for each record of [Tx.Produce], [Tx.Put] and [Tx.Delete], in the order of the
// calls. A Delete that finds misplaced copies of its row has an entry for each. The result is nil after
// an error.
func (l *Log) UpdateWithMetadata(ctx context.Context, fn func(tx *Tx) error) ([]RecordMetadata, error) {
	if fn == nil {
		return nil, l.Update(ctx, nil)
	}
	var last *Tx // the attempt that committed
	err := l.Update(ctx, func(tx *Tx) error {
		last = tx
		return fn(tx)
	})
	if err != nil {
		return nil, err
	}
	var stored []RecordMetadata
	for at := range last.do.Positions() {
		stored = append(stored, RecordMetadata(at))
	}
	return stored, nil
}
