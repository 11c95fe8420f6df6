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
	// matched is the result of the last reconcilePartitions. It is owned by the same goroutine.
	matched matchedImage
	lag     followerLag
	// readers holds the other replicas' positions, for Raft log retention. Only logReaders accesses it.
	readers map[base.ReplicaID]logReader
	mark    atomic.Pointer[logMark] // see agedIndex

	// applied is the last term in which this node, as leader, had applied all earlier entries.
	applied atomic.Uint64
	// caughtUp is the result of the last confirmCaughtUp.
	caughtUp atomic.Bool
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
