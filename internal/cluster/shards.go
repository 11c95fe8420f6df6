package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/replication"
)

// shardTable holds the shards with a running local replica.
type shardTable struct {
	mu sync.RWMutex
	by map[base.ShardID]*shard
}

func (s *shardTable) get(id base.ShardID) *shard {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.by[id]
}

func (s *shardTable) put(sh *shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.by == nil {
		s.by = make(map[base.ShardID]*shard)
	}
	s.by[sh.id] = sh
}

func (s *shardTable) remove(id base.ShardID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.by, id)
}

func (s *shardTable) all() []*shard {
	s.mu.RLock()
	defer s.mu.RUnlock()
	all := make([]*shard, 0, len(s.by))
	for _, sh := range s.by {
		all = append(all, sh)
	}
	return all
}

// shard is a running local replica of a data shard.
type shard struct {
	cluster *Node
	id      base.ShardID
	replica base.ReplicaID
	raft    *replication.DataShard

	wake   chan struct{}   // capacity 1; triggers reconciliation
	ctx    context.Context // of the reconciliation loop
	cancel context.CancelFunc
	done   chan struct{} // closed when the loop has ended

	// transferTarget is the replica that should lead instead of this one, and has been ready since
	// targetReadySince. Both are owned by the reconciliation goroutine.
	transferTarget   base.ReplicaID
	targetReadySince time.Time
	// joining maps each new replica to the index that it must reach before promotion. It is owned
	// by the same goroutine.
	joining map[base.ReplicaID]base.RaftIndex
	lag     followerLag

	// applied is the last term in which this node, as leader, had applied all earlier entries.
	applied atomic.Uint64
}

// applyFormer waits until this node has applied all entries committed before its term. One
// ReadIndex per term suffices, because the leader applies its own entries before acknowledging
// them.
func (c *Node) applyFormer(ctx context.Context, at routing.Leadership) error {
	sh := c.shards.get(at.Shard)
	if sh == nil {
		return &replication.NotLeaderError{Shard: at.Shard}
	}
	if sh.applied.Load() >= at.Term {
		return nil
	}
	if err := sh.raft.ReadIndex(ctx); err != nil {
		return err
	}
	sh.applied.Store(at.Term)
	return nil
}

// kick triggers reconciliation.
func (s *shard) kick() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// ReleaseSpace compacts the Raft logs of local shards that pin at least bytesMin of deleted
// batches. A batch stays on disk while its entry is in the log.
func (c *Node) ReleaseSpace(ctx context.Context, bytesMin int64) {
	for _, sh := range c.shards.all() {
		n, index, err := c.store.HeldByLog(sh.id)
		if err != nil || n < bytesMin {
			continue
		}
		if sh.raft.IsLeader() {
			err = sh.raft.Barrier(ctx) // compacting the log needs a newly applied entry
			if !sh.followersHave(ctx, index) {
				index = 0
			}
		}
		if err == nil {
			err = sh.raft.CompactLogTo(ctx, index)
		}
		if err != nil && ctx.Err() == nil {
			c.logger.Debug("Raft log compaction failed", "shard", sh.id, "err", err)
		}
	}
}

// followersHave reports whether no live follower still needs the Raft log at an index. A follower on a full
// disk does not count: it may be unable to store the entries, and a Raft snapshot omits what was deleted.
func (s *shard) followersHave(ctx context.Context, index base.RaftIndex) bool {
	c := s.cluster
	img := c.machine.Image()
	meta := img.Shard(s.id)
	if meta == nil {
		return true
	}
	for _, r := range meta.Replicas {
		if b := img.Broker(r.Node); r.Node == c.self || b == nil || !b.Live() || c.fullDisk(r.Node) != nil {
			continue
		}
		if has, err := c.caughtUp(ctx, s.id, r, index); err != nil || !has {
			return false
		}
	}
	return true
}
