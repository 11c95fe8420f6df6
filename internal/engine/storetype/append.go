package storetype

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Append is a request to append one batch to a partition, and its result.
type Append struct {
	Partition Handle
	// Batch is a sealed batch, and Header its decoded header. The store takes ownership of Batch.
	Batch  []byte
	Header recordbatch.Header
	// Memory is the reusable buffer that contains Batch; nil leaves Batch to the garbage collector.
	// The caller must hold a reference until Append returns.
	Memory *Memory
	// Epoch is stamped as the batch's leader epoch.
	Epoch base.LeaderEpoch
	// AheadMax keeps LogAppendTime timestamps monotonic: if the previous batch's timestamp is later
	// by at most this many milliseconds, this batch adopts it. Header.MaxTimestamp receives the
	// final timestamp or, for a duplicate, that of the original batch.
	AheadMax int64
	// Ended applies only to transactional batches and markers. It is the last marker offset that
	// Partition.Transaction returned before the transaction coordinator was consulted or made its
	// decision. If a transaction of the producer has ended since, the batch is rejected with
	// ErrTransactionEnded. A late batch therefore cannot open a hanging transaction, and a marker
	// is written only once.
	Ended base.Offset
	// NewEpoch also applies only to transactional batches and markers, and means that each of the
	// producer's transactions has its own epoch (transaction.version 2). A marker carries the next
	// epoch, which the producer must not have used in this partition. The first batch of an unknown
	// producer must have sequence 0; otherwise an earlier batch was rejected and will be retried.
	NewEpoch bool
	// Records marks a producer's batch, which is rejected while the disk is full, unless it only deletes:
	// *DiskFullError.
	Records bool
	// With is the number of following batches in the same call that form an atomic group with this
	// batch. Either all are stored or none, and they become visible together. They must have no
	// producer ID.
	With int
	// Reads, Ranges and Lasts are the read set of this batch's atomic group. If any of it has changed,
	// all batches are rejected with ErrRowChanged. AsOf is the RowView.AsOf of the view that was
	// read; 0 forces a disk lookup.
	Reads  []RowRead
	Ranges []RangeRead
	Lasts  []LastRead
	AsOf   uint64
	// Holds are committed with this batch's atomic group; see Store.CommitHolds. If one has ended, all
	// batches are rejected.
	Holds []ShareHold

	// Update applies to a batch of a replicated partition, and is copied by the proposer. See
	// UpdateConditions.
	Update *UpdateConditions

	// BaseOffset is the offset assigned to the first record or, for a duplicate, the offset of the
	// original batch.
	BaseOffset base.Offset
	// Duplicate reports that the batch was already stored and was not stored again.
	Duplicate bool
	// Err is the reason that this batch was rejected: a *SequenceError, a *TransactionError,
	// ErrPartitionDropped, ErrReplicated, or recordbatch.ErrInvalidRecord for invalid header
	// fields. Other batches in the call are unaffected, except those in the same atomic group,
	// which get ErrRefusedWith.
	Err error
	// Unsynced is set if the call has returned before the fsync; see AppendHooks.Early.
	Unsynced Syncer

	// The store owns the remaining fields during a call.
	Unstable Unstable // after this batch
	Rows     any      // the batch's decoded rows, if the partition materializes them
}

// Unstable is where the open transactions of a partition begin.
type Unstable struct {
	First  base.Offset // first offset of the oldest open transaction, or -1
	Update base.Offset // first offset of the oldest that is an Update, or -1
}

// KeepTime raises the timestamp of a LogAppendTime batch to before, the previous batch's timestamp,
// if that is later by at most AheadMax. It returns the resulting timestamp.
func (a *Append) KeepTime(before int64) int64 {
	if now := a.Header.MaxTimestamp; before > now && before-now <= a.AheadMax {
		a.Header.MaxTimestamp = before
		recordbatch.SetLogAppendTime(a.Batch, before)
		recordbatch.Reseal(a.Batch)
	}
	return a.Header.MaxTimestamp
}

// Handle is a *store.Partition, for the packages that do not import the store. store.PartitionOf converts it back.
type Handle interface{ ID() base.PartitionID }

// Syncer waits for the fsyncs that appends have not waited for.
type Syncer interface {
	// AwaitDurable blocks until the batches of all calls that have returned are durable and readable. It returns the error
	// of ctx, or ErrFailed if the store has failed.
	AwaitDurable(ctx context.Context) error
}

// AppendHooks are called as an Append progresses. Each may be nil, and none may block.
type AppendHooks struct {
	// Enqueued is called exactly once, when the batches' order relative to later calls is fixed. It
	// is also called if the call is rejected.
	Enqueued func()
	// Applied is called when the batches have offsets and have been handed to the write-ahead log,
	// before they are durable or readable. It is not called if the write failed.
	Applied func()
	// Published is called when the batches are durable and readable, in commit order. It is not
	// called if the write failed.
	Published func()
	// Early allows the call to return after Applied (acks=1). A standalone store does so while at most 1 MiB of such
	// batches is waiting for an fsync, and then sets Append.Unsynced.
	Early bool
}

func (h *AppendHooks) CallEnqueued() {
	if h.Enqueued != nil {
		h.Enqueued()
	}
}

// RowRead is a row read that a commit depends on. Offset is the row's offset, or -1 if the row did
// not exist.
type RowRead struct {
	Partition Handle
	Key       []byte
	Offset    base.Offset
}

// RangeRead is a RangeCondition that a commit on a standalone store depends on.
type RangeRead struct {
	Partition Handle
	RangeCondition
}

// LastRead is a LastRecord that a commit on a standalone store depends on.
type LastRead struct {
	Partition Handle
	LastRecord
}

// ShareHold identifies a hold in a standalone partition: the records that an open transaction
// acknowledges. See package queue.
type ShareHold struct {
	Partition Handle
	Prefix    []byte // of the keys of the share partition
	ID        int64

	Value []byte // owned by the commit leader; nil if the hold has ended
}
