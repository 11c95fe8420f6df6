package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
)

// shardTable is the shards of which this node runs a replica.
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

// shard is a shard of which this node runs a replica.
type shard struct {
	cluster *Node
	id      base.ShardID
	replica base.ReplicaID
	raft    *replication.DataShard

	wake   chan struct{}   // room for one: its duties may have changed
	ctx    context.Context // of its duties
	cancel context.CancelFunc
	done   chan struct{} // closed when they have ended

	// heir is the replica that should lead instead of this one, and could since then. It
	// belongs to the goroutine of the duties.
	heir      base.ReplicaID
	heirSince time.Time
	// joining has the replicas that are built, and the index that each must reach before it
	// gets its vote. It belongs to that goroutine too.
	joining map[base.ReplicaID]base.RaftIndex
	lag     followerLag

	// applied is the last term in which this node led with all applied that was there before.
	applied atomic.Uint64
}

// applyFormer returns when this node has applied what was committed of a shard before it led. It asks
// once in each term: what comes in the term is applied here before anybody hears of it.
func (c *Node) applyFormer(ctx context.Context, at leadership) error {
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

// kick makes the shard look at its duties.
func (s *shard) kick() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// ReleaseSpace shortens the Raft logs of the shards here for which removed batches of at
// least some bytes wait: while an entry is in the log, its batch stays on disk.
func (c *Node) ReleaseSpace(ctx context.Context, bytesMin int64) {
	for _, sh := range c.shards.all() {
		n, index, err := c.store.HeldByLog(sh.id)
		if err != nil || n < bytesMin {
			continue
		}
		if sh.raft.IsLeader() {
			err = sh.raft.Barrier(ctx) // the log is cut where something was applied since
			if !sh.followersHave(ctx, index) {
				index = 0
			}
		}
		if err == nil {
			err = sh.raft.CompactLogTo(ctx, index)
		}
		if err != nil && ctx.Err() == nil {
			c.logger.Debug("a Raft log was not shortened", "shard", sh.id, "err", err)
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
