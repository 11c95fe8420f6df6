package leat

import (
	"time"

	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/store"
)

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

const (
	// reclaimPause precedes each round of reclaimPromptly. It is real time, as the disk does not follow
	// the Log's clock.
	reclaimPause = 250 * time.Millisecond
	// reclaimRounds is how many rounds follow a deletion. Space comes back in steps: a Raft log is
	// compacted in the background, and a blob file must age before it is rewritten.
	reclaimRounds = 16
	// reclaimPauseHeld precedes the extra rounds that run while a lagging replica still needs a
	// Raft log.
	reclaimPauseHeld = 2 * time.Second
	// reclaimPauseFactor lengthens the pause after a slow round, as a multiple of its duration.
	reclaimPauseFactor = 2
)

// reclaimPromptly frees the space of deleted topics, and of everything that is deleted while the disk is
// full, without waiting for the next retention check.
func (l *Log) reclaimPromptly() {
	l.labels.Set(goroutine.Retention)
	var (
		rounds int
		pause  = reclaimPause
		next   <-chan time.Time // nil while idle
		failed bool
	)
	for {
		if rounds > 0 && next == nil {
			next = time.After(pause)
		}
		select {
		case <-l.calls.Context().Done():
			return
		case <-l.store.SpaceNews():
			rounds = reclaimRounds
			continue
		case <-next:
		}
		began := time.Now()
		l.engine.ReleaseSpace(l.calls.Context(), l.store.PromptBytes())
		err := l.store.ReclaimPromptly(l.calls.Context())
		if l.calls.Context().Err() != nil || l.store.Failure() != nil {
			return
		}
		if err != nil && !failed {
			l.cfg.Logger.Warn("reclaiming space failed", "err", err)
		}
		failed, next, pause = err != nil, nil, max(reclaimPause, reclaimPauseFactor*time.Since(began))
		switch full, _ := l.store.DiskFull(); {
		case full != nil:
		case rounds == 1 && l.store.LogsHoldSpace():
			pause = max(pause, reclaimPauseHeld)
		default:
			rounds--
		}
	}
}
