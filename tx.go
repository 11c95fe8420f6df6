package leat

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/tx/update"
)

// Tx is a transaction, passed to the function of [Log.Update], [Log.Process] or [Log.View]. After
// that function returns, its methods return [ErrTxDone].
//
// If any call on a Tx fails, the Update or Process fails and stores nothing, even if the function ignores the error. That
// includes reads, scans, expectations, and the methods of typed tables, typed topics and indexes that take the Tx. Only in
// a View may the function continue after a failed read.
//
// A Tx is not safe for concurrent use; concurrent calls return [ErrConcurrentTx].
type Tx struct {
	inner any // *update.Tx
}

// allocateTx implements update.Options.Allocate.
func allocateTx() (*update.Tx, any) {
	both := new(struct {
		handle Tx
		state  update.Tx
	})
	both.handle.inner = &both.state
	return &both.state, &both.handle
}

// publicTx returns the Tx that contains tx.
func publicTx(tx *update.Tx) *Tx { return tx.Handle().(*Tx) }

// wrote returns the result of a write. Every write passes it, so that an error fails the transaction.
func (tx *Tx) wrote(err error) error { return txOf(tx).FailCall(public(err)) }

// read is wrote for every other call. A View stores nothing that could rest on a failed read, so it continues.
func (tx *Tx) read(err error) error {
	if txOf(tx).ReadOnly() {
		return public(err)
	}
	return tx.wrote(err)
}

// readEach passes the errors of a scan to tx.read.
func readEach[T any](tx *Tx, rows iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for row, err := range rows {
			if !yield(row, tx.read(err)) {
				return
			}
		}
	}
}

// Context returns a context for the calls that the transaction function makes, such as a request to
// another service. It has the values and deadline of the context passed to [Log.Update] or
// [Log.Process]. [context.Cause] reports why it has ended:
//
//   - The cause of that context, if it ended.
//   - An error that matches [ErrClosed], if the Log is closing.
//   - A [*MemberLostError], if the member has lost its partitions. The member is that of Process, or
//     the one passed to [Tx.Mark]. An orderly revocation does not end the context: it waits for the
//     function.
//   - An error that matches [ErrGroupNotAvailable], if none of the member's heartbeats has succeeded
//     for so long that its partitions may have been reassigned; see [WithSessionTimeout].
//   - [ErrTxDone], once the function has returned.
//
// If the function fails after Close or the member has ended the context, Update returns an error that
// matches the cause. Process treats the call as interrupted, and the record is redelivered.
//
// Unlike the other methods, Context is safe for concurrent use.
func (tx *Tx) Context() context.Context {
	return txOf(tx).Context()
}

// Produce adds records to the transaction, in order. The caller may reuse the records' memory once
// Produce returns. The records are not visible until the transaction commits.
//
// Partitioning, timestamps, topic auto-creation and errors are those of a [Producer] with default
// options. Produce may also return a [*TxTooLargeError] or the error of the transaction's context.
func (tx *Tx) Produce(rs ...Record) error {
	return tx.wrote(txOf(tx).Produce(len(rs), func(i int) *engine.Record { return (*engine.Record)(&rs[i]) }))
}

// Mark adds the offsets of records polled from g to the transaction, so that each record is
// processed exactly once, even across crashes. Marking a record also marks all earlier records of
// its partition. Use it instead of [ConsumerGroup.Mark], and finish the Update before the next
// Poll.
//
// If an Update fails, retry it before moving on: marking a later record of the partition would skip
// the uncommitted records.
//
// Mark returns [ErrNotAssigned] or a [*MemberLostError] for a partition that the member no longer
// owns. A transaction holds the offsets of only one member; Process marks its records itself.
func (tx *Tx) Mark(g *ConsumerGroup, rs ...Record) error {
	if g == nil {
		return tx.wrote(txOf(tx).Mark(nil, nil, nil))
	}
	return tx.wrote(txOf(tx).Mark(memberOf(g), instanceOf(g.log).updates, internalRecords(rs)))
}

// Get returns the value for key, or false if there is no such row. It reads from a snapshot taken
// at the transaction's first read, and sees the transaction's own writes. The caller owns the
// value. If the row has changed by commit time, the transaction function runs again.
func (tx *Tx) Get(t *Table, key []byte) (value []byte, ok bool, err error) {
	r, ok, err := tx.getRow(t, key)
	return r.Value, ok, err
}

// GetMany is [Tx.Get] for several keys, whose reads share a round trip as in [Table.GetMany]. values[i] is the value for keys[i]
// if found[i] is true.
func (tx *Tx) GetMany(t *Table, keys ...[]byte) (values [][]byte, found []bool, err error) {
	rows, found, err := withFound(txOf(tx).GetRows(tableOf(t), keys))
	for _, r := range rows {
		values = append(values, r.Value)
	}
	return values, found, tx.read(err)
}

// getRow is GetRecord for a caller that does not need the offset.
func (tx *Tx) getRow(t *Table, key []byte) (Record, bool, error) {
	r, ok, err := txOf(tx).GetRow(tableOf(t), key, false)
	return Record(r), ok, tx.read(err)
}

// GetRecord is like [Tx.Get], but returns the row's record, with its offset, timestamp and headers.
// Offset is [NoOffset] if there is no row, or if the transaction itself wrote it.
//
// [Log.Process] commits the transactions of several records together. If one of them has written
// the row and has no offset yet, GetRecord returns an error, and Process commits that transaction
// and runs the function again. For a row that consecutive records write, Get is therefore faster.
func (tx *Tx) GetRecord(t *Table, key []byte) (r Record, ok bool, err error) {
	row, ok, err := txOf(tx).GetRecord(tableOf(t), key)
	return Record(row), ok, tx.read(err)
}

// Scan iterates over the rows in a key range, in the range's order, as Get sees them when iteration
// starts. The caller owns the records. Rows written by the transaction itself have Offset -1. An
// error is yielded with an empty Record and ends the iteration.
//
// A write to a key in the range before the commit is a conflict, and the transaction function runs
// again. A loop that stops early has read the range only up to its last row.
//
// A write to any key of the table's partitions may be a conflict after a transaction's first 10,000
// scans, if its ranges exceed the [limit], and if the Log has changed more
// than about 100,000 rows since its first read. In a cluster, that also holds if the bounds exceed 1 MiB, and while a node
// runs a version that does not validate ranges.
//
// [limit]: https://github.com/leatlog/leat/blob/main/docs/reference/guarantees.md#limits
func (tx *Tx) Scan(t *Table, keys KeyRange) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for r, err := range txOf(tx).Scan(tableOf(t), keys.internal()) {
			if !yield(Record(r), tx.read(err)) {
				return
			}
		}
	}
}

// Put sets the value for key. A nil value is stored as an empty value. Put produces a record to the
// table's topic and returns the same errors as [Tx.Produce].
func (tx *Tx) Put(t *Table, key, value []byte) error {
	return tx.wrote(txOf(tx).Put(tableOf(t), key, value))
}

// PutWithTTL is like [Tx.Put], but the row expires ttl after the call, or never if ttl is [Forever].
// It sets the [ExpiresAt] header, which overrides the table's TTL until the row is written again.
//
// It returns a [*ConfigError] if ttl is less than a millisecond, or if the table has no
// [TopicConfig].RowTTL. Set RowTTL to Forever if only some rows should expire.
func (tx *Tx) PutWithTTL(t *Table, key, value []byte, ttl time.Duration) error {
	return tx.wrote(txOf(tx).PutWithTTL(tableOf(t), key, value, ttl))
}

// Delete deletes the row for key, if any. It produces a tombstone and returns the same errors as
// [Tx.Produce].
//
// Delete also removes copies of the row that release 0.2.0 stored in other partitions.
func (tx *Tx) Delete(t *Table, key []byte) error {
	return tx.wrote(txOf(tx).Delete(tableOf(t), key))
}

// ExpectRow returns a [*ConflictError] unless the row for key has the given offset. [NoOffset] expects
// that there is no row. The offset comes from an earlier read, such as [Table.Get], or from
// [Log.UpdateWithMetadata].
//
// After that error, [Log.Update] stores nothing, and does not retry. If the row changes between ExpectRow and the
// commit, the function runs again, and ExpectRow then fails.
//
// ExpectRow must precede the transaction's own writes to the row. In [Log.Process] it behaves like
// [Tx.GetRecord].
func (tx *Tx) ExpectRow(t *Table, key []byte, offset Offset) error {
	if err := checkExpected(offset); err != nil {
		return tx.read(err)
	}
	return tx.read(txOf(tx).ExpectRow(tableOf(t), key, offset))
}

// ExpectPartition returns a [*ConflictError] unless the last committed record of a partition has the
// given offset. [NoOffset] expects that the partition has never had a record. Transaction markers, aborted
// records and the transaction's own records do not count. [Tx.Produce] chooses a record's partition with
// [KeyPartitioner].
//
// After that error, [Log.Update] stores nothing, and does not retry.
// Of several transactions that expect the same offset and append, only one commits. The commit waits for
// open Kafka transactions in the partition.
//
// From the first such append on, the partition remembers the offset even after retention or compaction
// has removed the record. Until then, and after a restore from a cluster backup, any removed offset counts
// as a committed record; [ConflictError.Actual] reports it. The first append also prevents a downgrade.
// While any node is too old, the error matches [errors.ErrUnsupported].
//
// Topic auto-creation and its errors are those of Tx.Produce. In [Log.Process], if an earlier record's
// transaction has appended to the partition and is not committed yet, ExpectPartition returns an error,
// and Process commits that transaction and runs the function again.
func (tx *Tx) ExpectPartition(tp TopicPartition, offset Offset) error {
	if err := checkExpected(offset); err != nil {
		return tx.read(err)
	}
	return tx.read(txOf(tx).ExpectPartition(base.TopicPartition(tp), offset))
}

func checkExpected(offset Offset) error {
	if offset < NoOffset {
		return &ConfigError{Property: "offset", Value: fmt.Sprint(int64(offset)), Rule: "must be a record's offset or NoOffset"}
	}
	return nil
}

// NoOffset is the expected offset of a row that must not exist, or of a partition that must never
// have had a record.
const NoOffset Offset = base.NoOffset

// ErrConflict is matched by a [*ConflictError].
var ErrConflict = update.ErrConflict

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
func (e *ConflictError) Error() string { return (*update.ConflictError)(e).Error() }

// Unwrap returns [ErrConflict].
func (e *ConflictError) Unwrap() error { return ErrConflict }
