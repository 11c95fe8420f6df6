package core

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/store"
)

const (
	// stalenessMax is how far the replica that serves a stale read may lag. The docs of Table.AllowStale state it.
	stalenessMax = 10 * time.Second
	// confirmAfter is the age of a confirmation at which a stale read starts the next. The rest of stalenessMax
	// covers an election, so that reads do not notice one.
	confirmAfter = time.Second
)

// recency tells how far a local replica can lag at most.
type recency struct {
	last        atomic.Pointer[confirmation]
	confirming  atomic.Bool   // in the background
	leaderReads atomic.Uint64 // see NoteLeaderRead
}

// confirmation is a ReadIndex that has succeeded: the replica has all writes that were acknowledged before it began.
type confirmation struct {
	began       time.Time
	leaderReads uint64 // when it began
}

// confirm waits until the replica has applied every write that was acknowledged before the call.
func (s *Shard) confirm(ctx context.Context) error {
	c := &confirmation{time.Now(), s.recency.leaderReads.Load()}
	err := s.Raft.ReadIndex(ctx)
	if err == nil {
		s.recency.last.Store(c)
	}
	return err
}

// NoteLeaderRead must be called before rows from the leader are returned. They can be newer than the local replica, so a
// stale read from it would go backwards. The replica therefore needs a confirmation that begins after this call.
func (p *Partition) NoteLeaderRead() {
	if sh := p.c.Shards.Get(p.Shard); sh != nil {
		sh.recency.leaderReads.Add(1)
	}
}

// Recent is like Current, but accepts a replica that lags by up to stalenessMax, and then returns without waiting.
// The replica is never older than the rows that this node has read before. Recent may start one of the tasks.
func (p *Partition) Recent(ctx context.Context, tasks *Tasks) *store.Partition {
	sh := p.c.Shards.Get(p.Shard)
	if sh == nil || p.Bypassed() {
		return nil
	}
	r := &sh.recency
	last := r.last.Load()
	if last == nil || last.leaderReads != r.leaderReads.Load() {
		return p.Current(ctx)
	}
	// The monotonic clock stops while the host is suspended, so the wall clock counts too.
	now := time.Now()
	age := max(now.Sub(last.began), now.Round(0).Sub(last.began))
	if age > stalenessMax {
		return p.Current(ctx)
	}
	if age > confirmAfter && r.confirming.CompareAndSwap(false, true) {
		tasks.Go(func() {
			defer r.confirming.Store(false)
			// After a failure, the last confirmation grows old. Reads then go to the leader, and report the cause.
			_ = sh.confirm(p.c.Changing)
		})
	}
	return p.Complete()
}
