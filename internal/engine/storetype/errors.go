package storetype

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/leatlog/leat/internal/base"
)

// Partition errors do not name the partition: its ID means nothing to a user, and the caller knows
// the topic.

var (
	// ErrClosed is returned by every call on a closed Store.
	ErrClosed = errors.New("store is closed")
	// ErrFailed is wrapped, together with the cause, by the error of every write after a disk
	// failure.
	ErrFailed = errors.New("storage failed and no longer accepts writes; reopen the log once the disk is healthy")
	// ErrPartitionDropped is returned for a partition that was deleted.
	ErrPartitionDropped = errors.New("partition was deleted")
	// ErrShardImporting is returned by reads of a shard while a Raft snapshot is being installed,
	// or after a process exit interrupted the installation.
	ErrShardImporting = errors.New("shard is installing a snapshot")
	// ErrRowChanged is the error of a batch, or of the first batch of an Append.With group, whose
	// reads are stale. The caller should read again.
	ErrRowChanged = errors.New("row changed since it was read")
	// ErrNoRows is returned when reading rows of a partition that keeps none, or kept none when the
	// RowView was created.
	ErrNoRows = errors.New("partition has no table rows")
)

// ErrRowViewOld is returned by a RowView that is older than RowViewMax.
var ErrRowViewOld = fmt.Errorf("table snapshot expired after %v: start again, and do less work between reads", RowViewMax)

var (
	// ErrDownloading is returned by a read whose first batch is being downloaded from remote storage. The
	// partition signals its watchers when the read should be repeated.
	ErrDownloading = errors.New("records are being downloaded from remote storage")
	// ErrRemote is matched by the errors of remote storage. They do not mean that the replica is corrupt.
	ErrRemote = errors.New("leat: remote storage failed")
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

var (
	// ErrCorrupt is matched by a *CorruptBatchError and by errors about files that cannot be decoded.
	ErrCorrupt = errors.New("corrupt data")
	// ErrNewerFormat is returned for a directory written by a newer version.
	ErrNewerFormat = errors.New("data directory was written by a newer version, which is required to open it")
)

// ErrDiskFull is matched by a *DiskFullError.
var ErrDiskFull = errors.New("disk full")

// DiskFullError rejects a write before any of it is stored.
type DiskFullError struct {
	Node        uint64 // 0 for the store that returns the error
	Dir         string
	FreeBytes   int64
	NeededBytes int64 // the free space at which the write is accepted
}

func (e *DiskFullError) Error() string {
	node := ""
	if e.Node != 0 {
		node = fmt.Sprintf(" on node %d", e.Node)
	}
	return fmt.Sprintf("%v: %s%s has %d bytes free and needs %d; delete topics or records, or enlarge the volume",
		ErrDiskFull, e.Dir, node, e.FreeBytes, e.NeededBytes)
}

// As makes errors.As find the public error.
func (e *DiskFullError) As(target any) bool { return base.AsPublic(new(*e), target) }

// Unwrap returns ErrDiskFull and syscall.ENOSPC.
func (e *DiskFullError) Unwrap() []error { return []error{ErrDiskFull, syscall.ENOSPC} }
