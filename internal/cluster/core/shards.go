package core

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Shard is a running local replica of a data shard.
type Shard struct {
	ID      base.ShardID
	Replica base.ReplicaID
	Raft    *multiraft.DataShard

	wake chan struct{} // capacity 1; see Kick
	// applied is the last term in which this node, as leader, had applied all earlier entries.
	applied atomic.Uint64
	recency recency
}

// NewShard returns the Shard of a replica that has started.
func NewShard(id base.ShardID, replica base.ReplicaID, raft *multiraft.DataShard) *Shard {
	return &Shard{ID: id, Replica: replica, Raft: raft, wake: make(chan struct{}, 1)}
}

// Kick triggers the shard's reconciliation. It does not block.
func (s *Shard) Kick() { base.Signal(s.wake) }

// Kicked returns the channel that Kick signals.
func (s *Shard) Kicked() <-chan struct{} { return s.wake }

// ShardTable holds a value for each shard with a running local replica. It is safe for concurrent use.
type ShardTable[S any] struct {
	mu sync.RWMutex
	by map[base.ShardID]S
}

// Get returns a shard's value, or the zero value.
func (t *ShardTable[S]) Get(id base.ShardID) S {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.by[id]
}

// Put adds a shard.
func (t *ShardTable[S]) Put(id base.ShardID, s S) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = make(map[base.ShardID]S)
	}
	t.by[id] = s
}

// Remove removes a shard.
func (t *ShardTable[S]) Remove(id base.ShardID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.by, id)
}

// All returns the values, unordered.
func (t *ShardTable[S]) All() []S {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.AppendSeq(make([]S, 0, len(t.by)), maps.Values(t.by))
}

// ApplyFormer waits until this node has applied all entries committed before its term. One
// ReadIndex per term suffices, because the leader applies its own entries before acknowledging
// them.
func (c *Core) ApplyFormer(ctx context.Context, at routing.Leadership) error {
	sh := c.Shards.Get(at.Shard)
	if sh == nil {
		return &multiraft.NotLeaderError{Shard: at.Shard}
	}
	if sh.applied.Load() >= at.Term {
		return nil
	}
	if err := sh.Raft.ReadIndex(ctx); err != nil {
		return err
	}
	sh.applied.Store(at.Term)
	return nil
}

// AppendTimeout bounds one attempt to replicate a batch. An attempt whose leader is lost usually ends
// sooner.
func (c *Core) AppendTimeout() time.Duration { return c.Pace().Stretch(5 * time.Second) }

// ProposeAppend timestamps cmd and proposes it to a shard that this node leads in the command's
// epoch.
func (c *Core) ProposeAppend(shard base.ShardID, cmd multiraft.AppendCommand) (*multiraft.PendingAppend, error) {
	sh := c.Shards.Get(shard)
	if sh == nil {
		return nil, &multiraft.NotLeaderError{Shard: shard}
	}
	cmd.NowMillis = c.Guard.Unstepped(c.Clock.Now())
	return sh.Raft.Append(cmd)
}

// ProposeCommit is ProposeAppend for a one-phase commit.
func (c *Core) ProposeCommit(at routing.Leadership, commit *storetype.ShardCommit) (*multiraft.PendingAppend, error) {
	return c.ProposeAppend(at.Shard, multiraft.AppendCommand{Epoch: at.Epoch(), Update: &storetype.UpdateConditions{Whole: commit}})
}

// CountShards counts the data shards with a replica on node, including replicas being added or
// removed. RemoveNode rejects a node that has any.
func CountShards(img *raftmeta.Image, node uint64) (n int) {
	for s := range img.ShardsOn(base.NodeID(node)) {
		if s.ID != raftmeta.MetadataShard {
			n++
		}
	}
	return n
}

// Barrier waits until the local replica of a shard, which must be the leader, has applied all
// previously acknowledged writes.
func (c *Core) Barrier(ctx context.Context, shard base.ShardID) error {
	sh := c.Shards.Get(shard)
	if sh == nil || !sh.Raft.IsLeader() {
		return c.NotLeader(shard)
	}
	return c.KafkaError(shard, sh.Raft.ReadIndex(ctx))
}

// Applied returns the local applied index of a shard.
func (c *Core) Applied(id base.ShardID) (base.RaftIndex, error) {
	if id == raftmeta.MetadataShard {
		return c.Machine.Image().Index(), nil
	}
	return c.Store.AppliedIndex(id)
}
