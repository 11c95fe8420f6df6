package store

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/layout"
)

// The errors of Raft logs and shards. Package storetype has those that features see.
var (
	// ErrReplicaLost is returned for a replica that a salvage has marked; see CheckReplica. It wraps ErrCorrupt.
	ErrReplicaLost = fmt.Errorf("%w: %s with a damaged file", storetype.ErrCorrupt, layout.LostReplica)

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

func (e *CorruptLogError) Unwrap() []error { return []error{storetype.ErrCorrupt, e.Cause} }
