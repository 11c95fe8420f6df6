package leat

import "github.com/leatlog/leat/internal/store"

// ErrDiskFull is matched by a *DiskFullError.
var ErrDiskFull = store.ErrDiskFull

// DiskFullError rejects records because a volume is nearly full. It matches [ErrDiskFull] and
// syscall.ENOSPC. Unless the error also matches ErrDeliveryTimeout or ErrClosed, the records are
// not stored.
//
// The Log stays open. Consumers, offset commits, transaction commits and aborts, and whatever frees
// space keep working: deletions of rows, records, topics, groups and queues, row expiry, retention,
// compaction and finishing jobs. Records are accepted again once NeededBytes are free. In a cluster, a
// partition rejects records unless a quorum of its replicas has space.
type DiskFullError struct {
	// Node is the node whose volume is full; 0 for a standalone Log.
	Node uint64
	// Dir is the directory of that node or Log.
	Dir string
	// FreeBytes is the free space of the volume, excluding the Log's reserve.
	FreeBytes int64
	// NeededBytes is the free space at which the records are accepted.
	NeededBytes int64
}

// Error names the directory and its free space.
func (e *DiskFullError) Error() string { return (*store.DiskFullError)(e).Error() }

// Unwrap returns ErrDiskFull and syscall.ENOSPC.
func (e *DiskFullError) Unwrap() []error { return (*store.DiskFullError)(e).Unwrap() }
