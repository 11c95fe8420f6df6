package replication

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/leatlog/leat/internal/base"
)

// dragonboat's automatic log compaction ignores replicas that still need the log. A replica that
// receives a Raft snapshot also needs the entries appended since, and under load these soon exceed
// the retained tail, so it would be sent one snapshot after another forever. This package therefore
// compacts the logs of data shards itself, and not while a replica is being rebuilt.

const (
	// After a snapshot was sent, the log is retained for catchUpTimes the duration of the transfer,
	// and at least for catchUpMin, so that the replica can catch up from the log.
	catchUpMin   = 10 * time.Second
	catchUpTimes = 2
	// catchUpTailFactor limits a log retained for catch-up to this multiple of
	// Config.LogTailEntries.
	catchUpTailFactor = 64
	// compactedTail is the number of entries that CompactLog keeps.
	compactedTail = 64
)

// logCompactor triggers compaction of a Raft log at a fixed interval of applied entries.
type logCompactor struct {
	every   base.RaftIndex
	next    base.RaftIndex // used only by the apply goroutine
	compact func()
	// running is true while compact runs in a goroutine of wg.
	running atomic.Bool
	wg      interface{ Go(func()) }
}

func (c *logCompactor) applied(index base.RaftIndex) {
	if index < c.next || !c.running.CompareAndSwap(false, true) {
		return
	}
	c.next = index + c.every
	c.wg.Go(func() {
		defer c.running.Store(false)
		c.compact()
	})
}

// newLogCompactor returns the log compactor for a shard that is about to start.
func (n *Node) newLogCompactor(id base.ShardID, applied base.RaftIndex) *logCompactor {
	every := base.RaftIndex(n.cfg.SnapshotEntries)
	return &logCompactor{every: every, next: applied + every, wg: &n.wg, compact: func() {
		s, err := n.Shard(id)
		if err == nil {
			err = s.compactLog(context.Background(), n.cfg.LogTailEntries)
		}
		if err != nil { // retried at the next interval
			n.cfg.Logger.Debug("Raft log compaction failed", "shard", id, "err", err)
		}
	}}
}

// CompactLog records a Raft snapshot at the applied index and removes all but a few of the log
// entries below it, to free their space. Replicas that lag further receive a Raft snapshot of the
// whole shard.
//
// CompactLog removes nothing if a snapshot is being recorded, if nothing was applied since the last
// snapshot, or if a replica that is being rebuilt needs the log.
func (s *Shard) CompactLog(ctx context.Context) error { return s.compactLog(ctx, compactedTail) }

// CompactLogTo is like CompactLog, but keeps fewer entries if necessary to remove the entry at
// index.
func (s *DataShard) CompactLogTo(ctx context.Context, index base.RaftIndex) error {
	applied, err := s.Applied()
	if err != nil {
		return err
	}
	if index == 0 {
		return s.CompactLog(ctx)
	}
	return s.compactLog(ctx, int(min(compactedTail, applied-min(applied, index))))
}

// compactLog is like CompactLog but keeps the given number of entries.
func (s *Shard) compactLog(ctx context.Context, keep int) error {
	o := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: uint64(keep)}
	needed, err := s.logNeeded()
	if err != nil {
		return err
	}
	if needed {
		o.CompactionOverhead, o.CompactionIndex = 0, math.MaxUint64-1 // never reached, so nothing is removed
	}
	err = s.request(ctx, func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestSnapshot(uint64(s.id), o, timeout)
	})
	if errors.Is(err, ErrRejected) {
		return nil
	}
	return err
}

// logNeeded reports whether a replica is catching up after a snapshot from this node, and the log
// is still short enough to retain for it.
func (s *Shard) logNeeded() (bool, error) {
	if !s.node.cfg.Transport.transfers.catchingUp(s.id) {
		return false, nil
	}
	first, last, err := s.node.cfg.Store.LogBounds(s.id, s.replica)
	return last-first < base.RaftIndex(catchUpTailFactor*s.node.cfg.LogTailEntries), err
}
