package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Partition is a cluster partition. It is read from the local store while this node has a replica,
// and otherwise from another node.
type Partition struct {
	c      *Core
	Topic  *Topic
	Number int32
	id     base.PartitionID
	Shard  base.ShardID
	handle engine.Partition
	stored atomic.Pointer[store.Partition]

	mu       sync.Mutex
	watchers []chan<- struct{}
	watched  *store.Partition // where the watchers are registered, or nil
	low, hw  base.Offset      // latest bounds reported by any node
}

// Here returns the partition in the local store, or nil if there is none.
func (p *Partition) Here() *store.Partition {
	sh := p.c.Shards.Get(p.Shard)
	if sh == nil {
		return nil
	}
	if r := p.stored.Load(); r != nil {
		return r
	}
	r, err := p.c.Store.Replicated(p.id)
	if err != nil {
		return nil // not created yet, or dropped
	}
	return p.keepStored(sh, r)
}

// keepStored caches r, which was looked up while sh was running. If sh has left since, r was
// dropped with it and must not be cached: ReplicasChanged may already have cleared the cache, and
// the shard may have returned.
func (p *Partition) keepStored(sh *Shard, r *store.Partition) *store.Partition {
	p.stored.Store(r)
	if p.c.Shards.Get(sh.ID) != sh {
		p.stored.CompareAndSwap(r, nil)
		return nil
	}
	return r
}

// Coming reports whether this node holds an initial replica of the shard. Until that replica has
// the partition, the partition is empty. A damaged replica does not count, because it may never start.
func (p *Partition) Coming() bool {
	s := p.c.Machine.Image().Shard(p.Shard)
	if s == nil {
		return false
	}
	own, ok := s.On(p.c.Self)
	return ok && !s.Joins(own.ID) && !p.c.Store.KnownCorrupt(p.Shard)
}

// HighWatermark implements engine.Partition. Like LogStart, it returns the local replica's value,
// or else the latest that another node reported.
func (p *Partition) HighWatermark() base.Offset {
	if local := p.Here(); local != nil {
		return local.HighWatermark()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hw
}

// LogStart implements engine.Partition.
func (p *Partition) LogStart() base.Offset {
	if local := p.Here(); local != nil {
		return local.LogStart()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.low
}

// Learn merges bounds reported by another node, or about to be reported by this one, and returns
// the highest seen.
func (p *Partition) Learn(low, hw base.Offset) (base.Offset, base.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.low, p.hw = max(p.low, low), max(p.hw, hw)
	return p.low, p.hw
}

// Bounds returns the log start offset and high watermark of the local replica if it is complete,
// else the leader's.
func (p *Partition) Bounds(ctx context.Context) (low, hw base.Offset, err error) {
	if local := p.Complete(); local != nil {
		return local.LogStart(), local.HighWatermark(), nil
	}
	low, hw, err = p.LeaderBounds(ctx)
	if err == nil {
		p.Learn(low, hw)
	}
	return low, hw, err
}

// SizeBytes returns the size of the local replica, or 0 if there is none.
func (p *Partition) SizeBytes() int64 {
	if local := p.Here(); local != nil {
		return local.SizeBytes()
	}
	return 0
}

// Records returns the record count of the local replica if it is complete, else the size of the
// known offset range.
func (p *Partition) Records() int64 {
	if local := p.Complete(); local != nil {
		return local.Records()
	}
	low, hw := p.Learn(p.LogStart(), p.HighWatermark())
	return int64(hw - low)
}

// MaxTimestamp returns the largest timestamp in the local replica, or -1 if there is none.
func (p *Partition) MaxTimestamp() int64 {
	if local := p.Here(); local != nil {
		return local.MaxTimestamp()
	}
	return -1
}

// Local implements engine.Partition.
func (p *Partition) Local() (engine.LocalReplica, error) {
	if local := p.Here(); local != nil {
		return local, nil
	}
	return nil, fmt.Errorf("topic %q partition %d: %w", p.Topic.Name, p.Number, engine.ErrNoReplica)
}

// StableEnd implements engine.Partition.
func (p *Partition) StableEnd(ctx context.Context) (end base.Offset, err error) {
	err = p.AskLeader(ctx, func() error {
		local := p.Here()
		if local == nil {
			return p.c.NotLeader(p.Shard)
		}
		end = local.LastStable()
		return nil
	}, func(ctx context.Context, node base.NodeID) (err error) {
		end, err = p.c.Peers.LastStable(ctx, node, p.Ref())
		return err
	})
	return end, err
}

// CountRecords implements engine.Partition.
func (p *Partition) CountRecords(ctx context.Context, from, to base.Offset, committed bool) (n int64, err error) {
	if local := p.Complete(); local != nil && local.HighWatermark() >= to && !p.Bypassed() {
		if n, _, err = local.CountRecords(from, to, committed); !IsReplicaUnavailable(err) {
			return n, err
		}
	}
	err = p.AskLeader(ctx, func() (err error) {
		local := p.Here()
		if local == nil {
			return p.c.NotLeader(p.Shard)
		}
		n, _, err = local.CountRecords(from, to, committed)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		n, err = p.c.Peers.CountRecords(ctx, node, p.Ref(), from, to, committed)
		return err
	})
	return n, err
}

// OffsetForTime implements engine.Partition.
func (p *Partition) OffsetForTime(ctx context.Context, ms int64) (base.Offset, time.Time, error) {
	if stored := p.Current(ctx); stored != nil {
		return local.AwaitOffsetForTime(ctx, stored, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms)
	}
	return p.leaderOffsetForTime(ctx, ms)
}

// Watch signals w when there is new data to read, across changes of the local replica.
func (p *Partition) Watch(w chan<- struct{}) {
	p.mu.Lock()
	p.watchers = append(p.watchers, w)
	if p.watched != nil {
		p.watched.Watch(w)
	}
	p.mu.Unlock()
	p.settle()
}

// Unwatch ends a Watch.
func (p *Partition) Unwatch(w chan<- struct{}) {
	p.mu.Lock()
	if i := slices.Index(p.watchers, w); i >= 0 {
		p.watchers = slices.Delete(p.watchers, i, i+1)
		if p.watched != nil {
			p.watched.Unwatch(w)
		}
	}
	p.mu.Unlock()
}

// settle registers the watchers with the current local replica, and reports whether there is one. It
// is called whenever that changes.
func (p *Partition) settle() bool {
	p.mu.Lock()
	local := p.Here()                       // under p.mu, or a caller with an older value could finish last
	if local != p.watched || local == nil { // an expected replica may no longer be coming, so readers must go remote
		for _, w := range p.watchers {
			if p.watched != nil {
				p.watched.Unwatch(w)
			}
			if local != nil {
				local.Watch(w)
			}
			base.Signal(w)
		}
		p.watched = local
	}
	p.mu.Unlock()
	return local != nil
}

// Leader returns the partition's known leader; see Core.Leading.
func (p *Partition) Leader() routing.Leadership { return p.c.Leading(p.Shard) }

// catchUpMax is how long a read waits for this node's replica before it asks the leader instead.
const catchUpMax = 500 * time.Millisecond

// Complete returns this node's replica, or nil if there is none or it is still being built. A complete
// replica may lag behind its leader.
func (p *Partition) Complete() *store.Partition {
	local, s := p.Here(), p.c.Machine.Image().Shard(p.Shard)
	if local == nil || s == nil || local.Importing() {
		return nil
	}
	if own, ok := s.On(p.c.Self); !ok || own.State == raftmeta.ReplicaAdding || own.State == raftmeta.ReplicaAddingObserver {
		return nil
	}
	return local
}

// Bypassed reports whether reads should go to the leader, because this node is sick and its replica would delay them.
func (p *Partition) Bypassed() bool {
	return !p.c.May(p.c.Self, eligibility.ServeReads) && p.Leader().Node != p.c.Self
}

// Current returns this node's replica once it has applied every write that was acknowledged before the
// call (Raft's ReadIndex), and the shard's Abandoned commits. It returns nil if that cannot be confirmed
// in time; the caller then asks the leader, which reports why the partition is unavailable.
func (p *Partition) Current(ctx context.Context) *store.Partition {
	sh := p.c.Shards.Get(p.Shard)
	if sh == nil || p.Bypassed() || p.Complete() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	if p.c.Abandoned.Wait(ctx, p.Shard) != nil || sh.confirm(ctx) != nil {
		return nil
	}
	return p.Complete()
}

// IsReplicaUnavailable reports whether err comes from a replica that is being replaced.
func IsReplicaUnavailable(err error) bool {
	return errors.Is(err, storetype.ErrShardImporting) || errors.Is(err, storetype.ErrNoRows) || errors.Is(err, storetype.ErrPartitionDropped)
}

// ID implements engine.Partition.
func (p *Partition) ID() base.PartitionID { return p.id }

// Handle returns the engine's handle to the partition.
func (p *Partition) Handle() engine.Partition { return p.handle }

// PartitionOf is the inverse of Partition.Handle.
func PartitionOf(handle engine.Partition) *Partition {
	return handle.(interface{ embedded() *Partition }).embedded()
}

func (p *Partition) embedded() *Partition { return p }

// Opened implements engine.Partition.
func (p *Partition) Opened() engine.LocalReplica { return local.OrNil(p.stored.Load()) }
