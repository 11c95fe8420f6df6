package cluster

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// catchUpMax is how long a read waits for this node's replica before it asks the leader instead.
const catchUpMax = 500 * time.Millisecond

// complete returns this node's replica, or nil if there is none or it is still being built. A complete
// replica may lag behind its leader.
func (r *Partition) complete() *store.Partition {
	p, s := r.here(), r.c.machine.Image().Shard(r.shard)
	if p == nil || s == nil || p.Importing() {
		return nil
	}
	if own, ok := s.On(r.c.self); !ok || own.State == raftmeta.ReplicaAdding || own.State == raftmeta.ReplicaAddingObserver {
		return nil
	}
	return p
}

// current returns this node's replica once it has applied every write that was acknowledged before the
// call (Raft's ReadIndex). It returns nil if that cannot be confirmed in time; the caller then asks the
// leader, which reports why the partition is unavailable.
func (r *Partition) current(ctx context.Context) *store.Partition {
	sh := r.c.shards.get(r.shard)
	if sh == nil || r.complete() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	if sh.raft.ReadIndex(ctx) != nil {
		return nil
	}
	return r.complete()
}
