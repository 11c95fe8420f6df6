package multiraft

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/leatlog/leat/internal/base"
)

// dragonboat's log compaction ignores replicas that still need the log, runs on the goroutine that
// serves all shards, and needs a new snapshot each time. This package therefore has dragonboat only
// record the snapshots of data shards, and removes the entries itself.

const (
	// After a snapshot was sent, the log is retained for catchUpTimes the duration of the transfer,
	// and at least for catchUpMin, so that the replica can install it.
	catchUpMin   = 10 * time.Second
	catchUpTimes = 2
	// compactedTail is the number of entries that CompactLog keeps. As many are kept before the
	// position of a lagging replica, which may move back in a crash.
	compactedTail = 64
	// removeEntriesMax is the number of entries removed in one write, which blocks the log.
	removeEntriesMax = 16384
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
			err = s.compactLog(context.Background(), n.cfg.LogTailEntries, 0)
		}
		if err != nil { // retried at the next interval
			n.cfg.Logger.Debug("Raft log compaction failed", "shard", id, "err", err)
		}
	}}
}

// CompactLog records a Raft snapshot at the applied index and removes all but a few of the log
// entries below it, to free their space. It retains the entries that other replicas need: see
// Config.LogReaders. Any other replica that lags further receives a Raft snapshot.
func (s *Shard) CompactLog(ctx context.Context) error { return s.compactLog(ctx, compactedTail, 0) }

// CompactLogTo is like CompactLog, but keeps fewer entries if necessary to remove the entry at
// index.
func (s *DataShard) CompactLogTo(ctx context.Context, index base.RaftIndex) error {
	return s.compactLog(ctx, compactedTail, index)
}

// RetainedLog returns the entries [first, last] that compaction has kept only for other replicas.
// last is less than first if there are none.
func (s *DataShard) RetainedLog() (first, last base.RaftIndex, err error) {
	first, _, err = s.node.cfg.Store.LogBounds(s.id, s.replica)
	return first, base.RaftIndex(s.obsolete.Load()), err
}

// ReleaseLog removes the entries of RetainedLog that no replica needs any longer. With force it also
// removes the others, except the few that CompactLog keeps, and the replicas that needed them receive
// a Raft snapshot.
func (s *DataShard) ReleaseLog(ctx context.Context, force bool) error {
	s.compacting.Lock()
	defer s.compacting.Unlock()
	if !force {
		return s.removeUnneeded(ctx)
	}
	applied, err := s.Applied()
	if err != nil {
		return err
	}
	return s.removeLog(ctx, min(base.RaftIndex(s.obsolete.Load()), below(applied, compactedTail)))
}

// compactLog is like CompactLogTo but keeps the given number of entries.
func (s *Shard) compactLog(ctx context.Context, keep int, index base.RaftIndex) error {
	s.compacting.Lock()
	defer s.compacting.Unlock()
	// The store's applied index, which replicas report, does not count Raft's own entries.
	applied, err := s.node.cfg.Store.AppliedIndex(s.id)
	if err != nil {
		return err
	}
	// No snapshot reaches this index, so dragonboat removes nothing.
	o := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionIndex: math.MaxUint64 - 1}
	err = s.request(ctx, func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestSnapshot(uint64(s.id), o, timeout)
	})
	if err != nil && !errors.Is(err, ErrRejected) { // rejected if the last snapshot is current
		return err
	}
	_, snapshot, _, err := s.node.cfg.Store.LogSnapshot(s.id, s.replica)
	if err != nil {
		return err
	}
	if !s.node.hasPartitions(uint64(s.id)) {
		return s.removeLog(ctx, below(snapshot, keep))
	}
	s.markObsolete(min(snapshot, applied, max(below(applied, keep), index)))
	return s.removeUnneeded(ctx)
}

// markObsolete raises s.obsolete to index.
func (s *Shard) markObsolete(index base.RaftIndex) {
	for old := s.obsolete.Load(); old < uint64(index) && !s.obsolete.CompareAndSwap(old, uint64(index)); {
		old = s.obsolete.Load()
	}
}

// below returns the index n entries before index, or 0.
func below(index base.RaftIndex, n int) base.RaftIndex { return index - min(index, base.RaftIndex(n)) }

// removeUnneeded removes the obsolete entries that no other replica needs. The caller holds
// s.compacting.
func (s *Shard) removeUnneeded(ctx context.Context) error {
	cfg := &s.node.cfg
	obsolete := base.RaftIndex(s.obsolete.Load())
	first, _, err := cfg.Store.LogBounds(s.id, s.replica)
	if err != nil || obsolete < first {
		return err
	}
	readers := cfg.Transport.transfers.catchingUp(s.id)
	if cfg.LogReaders != nil {
		readers = append(readers, cfg.LogReaders(ctx, s.id, first)...)
	}
	upTo := obsolete
	for _, at := range readers {
		if at+1 >= first && at < obsolete { // the log is of no use to a replica that is further behind
			upTo = min(upTo, below(at, compactedTail))
		}
	}
	return s.removeLog(ctx, upTo)
}

// logReader is dragonboat's view of a Raft log, which must not list entries that the store lacks.
type logReader interface {
	dragonboat.ReadonlyLogReader
	Compact(index uint64) error
}

// removeLog removes the entries up to and including upTo, which a snapshot must cover. The caller
// holds s.compacting.
func (s *Shard) removeLog(ctx context.Context, upTo base.RaftIndex) error {
	for {
		first, _, err := s.node.cfg.Store.LogBounds(s.id, s.replica)
		if err != nil || upTo < first {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		index := min(upTo, first-1+removeEntriesMax)
		if err := s.removeEntries(index); err != nil || index == upTo {
			return err
		}
	}
}

func (s *Shard) removeEntries(upTo base.RaftIndex) error {
	n := s.node
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	view, err := n.host.GetLogReader(uint64(s.id))
	if running, _ := n.Shard(s.id); err != nil || running != s {
		return fmt.Errorf("shard %d: %w", s.id, ErrShardStopped)
	}
	reader, ok := view.(logReader)
	if !ok {
		return fmt.Errorf("shard %d: dragonboat's %T cannot be compacted", s.id, view)
	}
	// dragonboat learns of its first snapshot after the store, and panics if it needs one earlier.
	if _, members := reader.NodeState(); len(members.Addresses) == 0 {
		return fmt.Errorf("shard %d: %w", s.id, ErrBusy)
	}
	if first, _ := reader.GetRange(); uint64(upTo) >= first {
		if err := reader.Compact(uint64(upTo)); err != nil {
			return fmt.Errorf("shard %d: compact Raft log to %d: %w", s.id, upTo, err)
		}
	}
	return n.logs.failAndReturn("truncate Raft log", uint64(s.id), n.logs.removeTo(s.id, s.replica, upTo))
}
