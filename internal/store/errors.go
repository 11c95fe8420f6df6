package store

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/producers"
	"github.com/leatlog/leat/internal/store/volume"
)

// Partition errors do not name the partition: its ID means nothing to a user, and the caller knows
// the topic.

// Sentinel errors.
var (
	// ErrClosed is returned by every call on a closed Store.
	ErrClosed = errors.New("store is closed")
	// ErrFailed is wrapped, together with the cause, by the error of every write after a disk
	// failure.
	ErrFailed = errors.New("storage failed and no longer accepts writes; reopen the log once the disk is healthy")
	// ErrCorrupt is matched by a *CorruptBatchError and by errors about files
	// that cannot be decoded.
	ErrCorrupt = integrity.ErrCorrupt
	// ErrSalvageDue is wrapped by the error of a store that has recorded a damaged file, and has stopped or not opened.
	ErrSalvageDue = errors.New("the next Open salvages the damaged file")
	// ErrReplicaLost is returned for a replica that a salvage has marked; see CheckReplica. It wraps ErrCorrupt.
	ErrReplicaLost = fmt.Errorf("%w: %s with a damaged file", ErrCorrupt, layout.LostReplica)
	// ErrNewerFormat is returned by Open for a directory written by a newer version.
	ErrNewerFormat = integrity.ErrNewerFormat
	// ErrLocked is returned by Open when another Store holds the directory lock.
	ErrLocked = errors.New("directory is in use by another process or another Log in this process; close it first")
	// ErrPartitionDropped is returned for a partition that was deleted.
	ErrPartitionDropped = errors.New("partition was deleted")

	// ErrLogApplied is returned for a write that would overwrite or truncate applied Raft log
	// entries.
	ErrLogApplied = errors.New("the Raft log entries are already applied")
	// ErrNotApplied is returned for the removal of Raft log entries that are not yet applied.
	ErrNotApplied = errors.New("the Raft log entries are not yet applied")
	// ErrStopped is returned by an operation that was stopped before it completed.
	ErrStopped = errors.New("stopped")
	// ErrReplicaExists is returned for the removal of a shard whose Raft log still exists.
	ErrReplicaExists = errors.New("shard still has a local replica; remove the replica first")
	// ErrUnknownPartition is returned for a command whose partition is not in the shard.
	ErrUnknownPartition = errors.New("shard has no such partition")
	// ErrPartitionExists is returned for the creation of a partition whose ID is used by another
	// shard or by a standalone partition.
	ErrPartitionExists = errors.New("partition already exists outside this shard")
	// ErrReplicated is returned for a direct change to a replicated partition.
	ErrReplicated = errors.New("partition is replicated and can only be changed through its shard")
	// ErrAppliedRegressed is returned when a shard's applied index would move backwards, because
	// the disk lost durable data or an entry is applied twice.
	ErrAppliedRegressed = errors.New("shard's applied index went backwards")
	// ErrShardImporting is returned by reads of a shard while a Raft snapshot is being installed,
	// or after a process exit interrupted the installation.
	ErrShardImporting = errors.New("shard is installing a snapshot")
	// ErrShardStaging is returned by StageShard and ReceiveShard while the shard is being staged.
	ErrShardStaging = errors.New("shard is already being staged")
	// ErrNotStaged is returned by InstallShard if nothing was staged.
	ErrNotStaged = errors.New("shard is not staged")
	// ErrReplicaRemoved is returned for a write to a Raft log that has been removed.
	ErrReplicaRemoved = errors.New("replica was removed")
	// ErrLogRange is matched by *LogRangeError.
	ErrLogRange = errors.New("outside the Raft log")

	// ErrNoTransactions is returned for a transactional batch or marker in a cluster whose nodes do
	// not all support transactions.
	ErrNoTransactions = errors.New("not all cluster nodes support transactions; upgrade them, or produce without a transactional ID")
)

// Errors that originate in the store's components. Callers match them through this package.
var (
	ErrOutOfOrderSequence      = producers.ErrOutOfOrderSequence
	ErrInvalidProducerEpoch    = producers.ErrInvalidProducerEpoch
	ErrInvalidTransactionState = producers.ErrInvalidTransactionState
	ErrTransactionEnded        = producers.ErrTransactionEnded
	ErrCoordinatorFenced       = producers.ErrCoordinatorFenced
	ErrDiskFull                = volume.ErrDiskFull
)

type (
	// SequenceError rejects a batch for its producer epoch or sequence.
	SequenceError = producers.SequenceError
	// TransactionError rejects a batch or marker for the state of its producer's transaction.
	TransactionError = producers.TransactionError
	// DiskFullError rejects a write before any of it is stored. It matches ErrDiskFull.
	DiskFullError = volume.DiskFullError
)

// OffsetOutOfRangeError is returned for a read outside
// [LogStart, HighWatermark].
type OffsetOutOfRangeError struct {
	Partition     base.PartitionID
	Offset        base.Offset
	LogStart      base.Offset
	HighWatermark base.Offset
}

func (e *OffsetOutOfRangeError) Error() string {
	return fmt.Sprintf("partition %d: offset %d is outside [%d, %d]", e.Partition, e.Offset, e.LogStart, e.HighWatermark)
}

// CorruptBatchError is returned when a stored batch does not match its
// checksum or its index entry cannot be read. It matches ErrCorrupt.
type CorruptBatchError struct {
	Partition base.PartitionID
	Offset    base.Offset
	Cause     error
}

func (e *CorruptBatchError) Error() string {
	return fmt.Sprintf("batch at offset %d is corrupt: %v", e.Offset, e.Cause)
}

func (e *CorruptBatchError) Unwrap() []error { return []error{ErrCorrupt, e.Cause} }

// LogRangeError is returned for a Raft log index that the replica's log does not contain or cannot
// append. It matches ErrLogRange.
type LogRangeError struct {
	Shard   base.ShardID
	Replica base.ReplicaID
	Index   base.RaftIndex
	First   base.RaftIndex // first index of the log
	Last    base.RaftIndex // First - 1 if the log is empty
}

func (e *LogRangeError) Error() string {
	return fmt.Sprintf("shard %d replica %d: entry %d is %v [%d, %d]", e.Shard, e.Replica, e.Index, ErrLogRange, e.First, e.Last)
}

func (e *LogRangeError) Unwrap() error { return ErrLogRange }

// CorruptLogError is returned when a Raft log's entry or record cannot be read.
// It matches ErrCorrupt.
type CorruptLogError struct {
	Shard   base.ShardID
	Replica base.ReplicaID
	Index   base.RaftIndex // 0: not an entry
	Cause   error
}

func (e *CorruptLogError) Error() string {
	return fmt.Sprintf("Raft log of shard %d replica %d, entry %d: %v", e.Shard, e.Replica, e.Index, e.Cause)
}

func (e *CorruptLogError) Unwrap() []error { return []error{ErrCorrupt, e.Cause} }
