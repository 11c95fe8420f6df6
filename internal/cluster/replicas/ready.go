package replicas

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// readyLagMax is how long CheckCaughtUp waits for a replica to apply what its shard has committed.
const readyLagMax = time.Second

// CheckCaughtUp returns engine.ErrNotReady if this node is fenced or its replicas lag; see
// docs/internals/decisions/0037-readiness-includes-catch-up.md. The local metadata must be current.
func (mgr *Manager) CheckCaughtUp(ctx context.Context) error {
	img := mgr.core.Machine.Image()
	if b := img.Broker(mgr.core.Self); b != nil && b.Fenced {
		return mgr.core.OrClosed(fmt.Errorf("%w: node %d is fenced", engine.ErrNotReady, mgr.core.Self))
	}
	check, cancel := context.WithTimeout(ctx, mgr.core.Pace().Stretch(readyLagMax))
	defer cancel()
	defer context.AfterFunc(mgr.core.Changing, cancel)()
	// A ReadIndex that needs the vote of one of these nodes says nothing about this one.
	unwell := mgr.core.Eligibility.Table().Unable(eligibility.Replicate | eligibility.ServeReads)
	unwell = slices.DeleteFunc(unwell, func(n base.NodeID) bool { return n == mgr.core.Self })
	var behind atomic.Int64
	var checks sync.WaitGroup
	for s := range img.ShardsOn(mgr.core.Self) {
		_, lost := img.Remaining(s, nil)
		r, _ := s.On(mgr.core.Self)
		switch {
		case isRebuilding(s, mgr.core.Self) && !lost: // a fenced voter may only be slow, as it sends the snapshot
			behind.Add(1)
		case !routing.HasQuorum(img, s, unwell...):
			// Nothing to catch up with, and no quorum to lose.
		case len(s.Replicas) == 1 && mgr.core.Store.KnownCorrupt(s.ID):
			// Likewise, and the replica may not start until its owner accepts the loss.
		case s.ID == raftmeta.MetadataShard, r.State == raftmeta.ReplicaAdding, r.State == raftmeta.ReplicaLeaving:
			// Checked above, or the shard has its voters without this replica.
		case !mgr.staysCaughtUp(s.ID, r.ID):
			checks.Go(func() {
				if !mgr.confirmCaughtUp(check, s.ID, r.ID) {
					behind.Add(1)
				}
			})
		}
	}
	checks.Wait()
	if behind.Load() == 0 {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return mgr.core.OrClosed(fmt.Errorf("%w: replicas on node %d are catching up (shards left: %d)", engine.ErrNotReady, mgr.core.Self, behind.Load()))
}

// isRebuilding reports whether a node's replica is lost, or its replacement on that node has no vote yet.
func isRebuilding(s *raftmeta.Shard, node base.NodeID) bool {
	return slices.ContainsFunc(s.Replicas, func(r raftmeta.Replica) bool {
		return r.Node == node && (r.State == raftmeta.ReplicaLost || r.State == raftmeta.ReplicaAdding && slices.Contains(s.Before, node))
	})
}

// staysCaughtUp reports whether a local replica has caught up once, and is still in the ISR. Such a
// replica is not checked again, so that a failover in one shard does not make all its nodes unready.
func (mgr *Manager) staysCaughtUp(id base.ShardID, replica base.ReplicaID) bool {
	sh := mgr.shards.Get(id)
	return sh != nil && sh.Replica == replica && sh.caughtUp.Load() && !mgr.health.Lags(mgr.core.Self, id)
}

// confirmCaughtUp reports whether a local replica applies everything committed so far before ctx ends.
func (mgr *Manager) confirmCaughtUp(ctx context.Context, id base.ShardID, replica base.ReplicaID) bool {
	for range mgr.core.Attempts(ctx) { // follow may not have started the replica yet
		if sh := mgr.shards.Get(id); sh != nil && sh.Replica == replica {
			ok := sh.Raft.ReadIndex(ctx) == nil
			sh.caughtUp.Store(ok)
			return ok
		}
	}
	return false
}
