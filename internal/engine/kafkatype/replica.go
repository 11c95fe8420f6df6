package kafkatype

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Replica is a node's local replica of a partition. There is one Replica per partition and node, so
// values can be compared and used as map keys.
type Replica interface {
	// Read reads batches into f, starting with the batch that contains offset from, up to the high
	// watermark and about maxBytes. It reads at least one batch if any exists. It returns the
	// errors of the store's Partition.Read.
	Read(f *storetype.Fetch, from base.Offset, maxBytes int) error
	// HighWatermark returns the offset after the last readable record, which on a follower is the
	// last applied record. LogStart returns the log start offset.
	HighWatermark() base.Offset
	LogStart() base.Offset
	// LastStable returns the last stable offset: all transactions that started below it have ended.
	LastStable() base.Offset
	// LocalStart returns the offset below which the records are only in tiered storage.
	LocalStart() (base.Offset, error)
	// AwaitMaxTimestamp returns the highest record timestamp in milliseconds, or -1. It may wait for a download.
	AwaitMaxTimestamp(ctx context.Context) (int64, error)
	// CountRecords and Row are those of the store's Partition.
	CountRecords(from, to base.Offset, committed bool) (n, open int64, err error)
	Row(key []byte) (r storetype.Row, ok bool, err error)
	// RecordForTime returns the first record whose timestamp is ms or later, and whether such a
	// record exists. A transaction marker counts as a record unless skipMarkers is set. It decompresses with d and does
	// not retain d.
	RecordForTime(d *recordbatch.Decompressor, ms int64, skipMarkers bool) (at base.Offset, timestamp int64, found bool, err error)
	// EpochEnd returns the largest leader epoch up to epoch that has records, and that epoch's end
	// offset (KIP-101). If there is no such epoch, it returns the given epoch and the offset at
	// which the log continues. For a negative epoch it returns -1 and -1.
	EpochEnd(epoch base.LeaderEpoch) (base.LeaderEpoch, base.Offset, error)
	// EpochAt returns the leader epoch in which the record at offset, or else the preceding record,
	// was appended. It returns -1 if neither exists.
	EpochAt(offset base.Offset) (base.LeaderEpoch, error)
	// Producers returns the state of the known idempotent producers in ascending ID order.
	Producers(ctx context.Context) ([]ProducerState, error)
	// Transaction returns the first offset of a producer's open transaction in this partition, and
	// the offset at which its last transaction ended. Each is -1 if absent. Call it before
	// verifying the producer with a coordinator; see Append.Ended.
	Transaction(producerID int64) (first, ended base.Offset)
	// Watch registers c, which must have capacity 1, for a non-blocking send whenever the high
	// watermark, log start offset, leader or leader epoch changes or the replica is removed.
	// Unwatch undoes one Watch call for c.
	Watch(c chan<- struct{})
	Unwatch(c chan<- struct{})
}

// Append is a batch to append to a partition.
type Append struct {
	// Replica is the partition's Location.Replica.
	Replica Replica
	// AcksAll is true for acks=all, the only setting to which min.insync.replicas applies.
	AcksAll bool
	// Updater is the transactional id of an update from another node, and otherwise empty.
	Updater string
	// Append holds the batch, its decoded Header, the Location's leader epoch and the result. The
	// backend owns the batch. Partition is nil; a backend sets it when it passes the batch to a
	// store.
	//
	// Err may be a *NotLeaderError if leadership has changed in the meantime.
	storetype.Append
}
