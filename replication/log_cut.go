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

// dragonboat shortens a Raft log by itself, whoever may need it. A replica that is sent a Raft snapshot needs
// what was appended since, which under load soon is more than the log keeps: it would be sent another snapshot,
// and so on for ever. So the logs of data shards are shortened from here, and not while one is built.

const (
	// catchUpMin is how long the log stays at least once a Raft snapshot was sent, and catchUpTimes how many times
	// as long as that took: the replica gets all that came meanwhile from the log.
	catchUpMin   = 10 * time.Second
	catchUpTimes = 2
	// keptMax is how many times Config.LogTailEntries the log may have for that.
	keptMax = 64
	// compactedTail is how many entries CompactLog keeps.
	compactedTail = 64
)

// logCut has a Raft log shortened each time that so many entries were applied.
type logCut struct {
	every base.RaftIndex
	next  base.RaftIndex // belongs to the goroutine that applies
	cut   func()
	// going says that cut runs, in a goroutine of wg.
	going atomic.Bool
	wg    interface{ Go(func()) }
}

func (c *logCut) applied(index base.RaftIndex) {
	if index < c.next || !c.going.CompareAndSwap(false, true) {
		return
	}
	c.next = index + c.every
	c.wg.Go(func() {
		defer c.going.Store(false)
		c.cut()
	})
}

// newLogCut returns what shortens the log of a shard that is about to start.
func (n *Node) newLogCut(id base.ShardID, applied base.RaftIndex) *logCut {
	every := base.RaftIndex(n.cfg.SnapshotEntries)
	return &logCut{every: every, next: applied + every, wg: &n.wg, cut: func() {
		s, err := n.Shard(id)
		if err == nil {
			err = s.shorten(context.Background(), n.cfg.LogTailEntries)
		}
		if err != nil { // the next entries bring another try
			n.cfg.Logger.Debug("a Raft log was not shortened", "shard", id, "err", err)
		}
	}}
}

// CompactLog records a Raft snapshot of what is applied and removes the Raft log
// below it but for a few entries, so that space kept for it is freed. Replicas
// that are further behind get a Raft snapshot of the whole shard. It removes nothing
// when a Raft snapshot is being recorded, nothing was applied since the last, or a replica that is
// built needs the log.
func (s *Shard) CompactLog(ctx context.Context) error { return s.shorten(ctx, compactedTail) }

// CompactLogTo is CompactLog that keeps fewer entries if that is needed to remove the entry at index.
func (s *DataShard) CompactLogTo(ctx context.Context, index base.RaftIndex) error {
	applied, err := s.Applied()
	if err != nil {
		return err
	}
	if index == 0 {
		return s.CompactLog(ctx)
	}
	return s.shorten(ctx, int(min(compactedTail, applied-min(applied, index))))
}

// shorten is CompactLog that keeps a number of entries.
func (s *Shard) shorten(ctx context.Context, keep int) error {
	o := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: uint64(keep)}
	needed, err := s.logNeeded()
	if err != nil {
		return err
	}
	if needed {
		o.CompactionOverhead, o.CompactionIndex = 0, math.MaxUint64-1 // which is not reached, so that all stays
	}
	err = s.request(ctx, func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestSnapshot(uint64(s.id), o, timeout)
	})
	if errors.Is(err, ErrRejected) {
		return nil
	}
	return err
}

// logNeeded tells whether a replica is built by what is sent from here, and the log is not too long for that.
func (s *Shard) logNeeded() (bool, error) {
	if !s.node.cfg.Transport.transfers.feeds(s.id) {
		return false, nil
	}
	first, last, err := s.node.cfg.Store.LogBounds(s.id, s.replica)
	return last-first < base.RaftIndex(keptMax*s.node.cfg.LogTailEntries), err
}
