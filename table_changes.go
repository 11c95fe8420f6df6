package leat

import (
	"context"
	"iter"
	"strconv"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/watch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Change is an element of [Table.Changes].
type Change struct {
	Kind ChangeKind
	// Record is set for ChangePut and ChangeDelete. The caller owns its bytes.
	Record Record
	// Position resumes the iteration after this element.
	Position TablePosition
}

// ChangeKind is the kind of a [Change].
type ChangeKind int

const (
	// ChangePut sets a row: one of the initial rows, or a later write. The initial rows omit expired rows, but a
	// later write is a ChangePut even if it has already expired.
	ChangePut ChangeKind = iota + 1
	// ChangeDelete deletes a row, which may not exist. The record's value is nil. An expiry is a ChangeDelete once
	// its tombstone is stored.
	ChangeDelete
	// ChangeReady occurs once in each iteration, as soon as the elements so far include every write
	// that [Table.Scan] would have seen when the iteration started. From the zero position it directly
	// follows the initial rows, even if there are none. From a saved position it follows the changes
	// that were missed, and waits for open Kafka transactions in the table.
	ChangeReady
	// ChangeProgress only advances the position, past other keys' records and transaction markers. It
	// occurs at most once a second, and less often if the table has over 1,000 loops on this node. Saving
	// it keeps the position of a rarely changed range from falling behind compaction.
	ChangeProgress
)

// String returns "put", "delete", "ready" or "progress".
func (k ChangeKind) String() string {
	if k < ChangePut || k > ChangeProgress {
		return "ChangeKind(" + strconv.Itoa(int(k)) + ")"
	}
	return [...]string{"put", "delete", "ready", "progress"}[k-ChangePut]
}

// Changes yields the rows in a key range as [Table.Scan] does, then [ChangeReady], and then each
// committed change to a key in the range, blocking until the next one. Applying the puts and deletes
// in order maintains a copy of the range.
//
// Pass the zero position to start with the initial rows. To resume, save the Position of any element
// atomically with the state built up to and including it, and pass it as from, with the same range.
//
// Changes arrive in offset order within each partition, so the changes of one transaction may be
// interleaved with others. The latest change of a key is always yielded, but compaction may remove earlier
// changes first. A change made during the initial scan may be yielded again after it.
//
// An error, including the context's, is yielded with an empty Change and ends the iteration. After
// [ErrWatchBehind] or [ErrInvalidPosition], discard the state and start from the zero position. After any
// other error, including the 5-minute limit of the scan, resume from the last position.
//
// The [tables reference] describes delays, and the events that Changes does not report.
//
// [tables reference]: https://github.com/leatlog/leat/blob/main/docs/reference/tables.md#changes
func (t *Table) Changes(ctx context.Context, keys KeyRange, from TablePosition) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for c, err := range tableOf(t).Changes(engine.Persistent(ctx), keys.internal(), from.at) {
			if read, ok := err.(*watch.ReadError); ok {
				err = corruptRecords(t.topic.Name(), read)
			}
			if !yield(Change{ChangeKind(c.Kind), Record(c.Record), TablePosition{c.Position}}, public(err)) {
				return
			}
		}
	}
}

func corruptRecords(topic string, read *watch.ReadError) error {
	return &CorruptRecordsError{Topic: topic, Partition: read.Partition, Offset: read.Offset, Next: read.Next, Err: read.Err}
}

// ErrWatchBehind ends a loop over [Table.Changes] that may have missed a delete, because
// compaction removed the tombstone before the loop reached it, or because [Partition.DeleteRecords] has removed
// records since the initial rows. Discard the state built from the loop, and start again with the initial rows.
//
// Compaction keeps a tombstone for TopicConfig.DeleteRetention. A replica that was transferred since a
// compaction cannot tell which records that compaction removed, and causes ErrWatchBehind if any unread
// record is missing.
var ErrWatchBehind = table.ErrBehind

// ErrInvalidPosition is matched by the error for a [TablePosition] that is malformed, belongs to
// another topic or key range, or refers to records that the table does not have, as after a restore
// from an older backup. Discard the state that was saved with it, and start from the zero position.
//
// If a restored log has grown past the position, Changes detects the restore by the last record that it read
// from each partition. It misses the restore if that record has been compacted or deleted, or if the two logs
// differ only after it.
var ErrInvalidPosition = table.ErrInvalidPosition

// TablePosition is a point in the iteration of [Table.Changes], from which a later iteration can
// resume. The zero value precedes the initial rows.
//
// A position is valid on every node and after a restart, for the same topic ID and [KeyRange]. It is
// immutable and safe for concurrent use. Its text form takes about 50 bytes, plus 15 for each
// partition. Among the initial rows it also contains the last key.
//
// Do not give a position to an untrusted client. It contains a checksum of the last record read from each
// partition, which may be outside its range, and a short value can be recovered from that.
type TablePosition struct{ at table.Position }

// IsZero reports whether p is the zero position.
func (p TablePosition) IsZero() bool { return p.at.IsZero() }

// MarshalText implements [encoding.TextMarshaler]. The text is safe in URLs, and empty for the zero
// position. The error is always nil.
func (p TablePosition) MarshalText() ([]byte, error) { return p.at.MarshalText() }

// UnmarshalText implements [encoding.TextUnmarshaler]. Empty text is the zero position. An error
// matches [ErrInvalidPosition] and leaves p unchanged.
func (p *TablePosition) UnmarshalText(text []byte) error { return p.at.UnmarshalText(text) }

// readAt implements table.Options.ReadAt.
func (in *instance) readAt(ctx context.Context, offsets map[*catalog.Partition]Offset) iter.Seq2[engine.Record, error] {
	return func(yield func(engine.Record, error) bool) {
		c, err := in.log.NewConsumer(WithUncommitted(), WithFetchBytes(1), WithResetPolicy(ResetEarliest))
		if err != nil {
			yield(engine.Record{}, err)
			return
		}
		defer c.Close()
		for p, offset := range offsets {
			if _, err := consumerOf(c).Assign(p, offset); err != nil {
				yield(engine.Record{}, err)
				return
			}
		}
		for r, err := range c.RecordsToEnd(ctx) {
			if err == nil {
				err = c.RemovePartitions(TopicPartition{Topic: r.Topic, Partition: r.Partition})
			}
			if !yield(engine.Record(r), err) {
				return
			}
		}
	}
}
