package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// readyLagMax is how long CheckReady waits for a replica to apply what its shard has committed.
const readyLagMax = time.Second

// CheckReady implements engine.Members; see docs/internals/decisions/0037-readiness-includes-catch-up.md.
func (c *Node) CheckReady(ctx context.Context) error {
	if err := c.checkQuorum(ctx); err != nil {
		return err
	}
	img := c.machine.Image() // current, after that check
	if b := img.Broker(c.self); b != nil && b.Fenced {
		return c.orClosed(fmt.Errorf("%w: node %d is fenced", engine.ErrNotReady, c.self))
	}
	check, cancel := context.WithTimeout(ctx, readyLagMax)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	var behind atomic.Int64
	var checks sync.WaitGroup
	for s := range img.ShardsOn(c.self) {
		if !routing.HasQuorum(img, s) {
			continue // nothing to catch up with, and no quorum to lose
		}
		r, _ := s.On(c.self)
		switch {
		case isRebuilding(s, c.self):
			behind.Add(1)
		case s.ID == raftmeta.MetadataShard, r.State == raftmeta.ReplicaAdding, r.State == raftmeta.ReplicaLeaving:
			// Checked above, or the shard has its voters without this replica.
		case !c.staysCaughtUp(s.ID, r.ID):
			checks.Go(func() {
				if !c.confirmCaughtUp(check, s.ID, r.ID) {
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
	return c.orClosed(fmt.Errorf("%w: replicas on node %d are catching up (shards left: %d)", engine.ErrNotReady, c.self, behind.Load()))
}

// isRebuilding reports whether a node's replica is lost, or its replacement on that node has no vote yet.
func isRebuilding(s *raftmeta.Shard, node base.NodeID) bool {
	return slices.ContainsFunc(s.Replicas, func(r raftmeta.Replica) bool {
		return r.Node == node && (r.State == raftmeta.ReplicaLost || r.State == raftmeta.ReplicaAdding && slices.Contains(s.Before, node))
	})
}

// staysCaughtUp reports whether a local replica has caught up once, and is still in the ISR. Such a
// replica is not checked again, so that a failover in one shard does not make all its nodes unready.
func (c *Node) staysCaughtUp(id base.ShardID, replica base.ReplicaID) bool {
	sh := c.shards.get(id)
	return sh != nil && sh.replica == replica && sh.caughtUp.Load() && !c.lags(c.self, id)
}

// confirmCaughtUp reports whether a local replica applies everything committed so far before ctx ends.
func (c *Node) confirmCaughtUp(ctx context.Context, id base.ShardID, replica base.ReplicaID) bool {
	for pause := base.NewBackoff(c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax); ; {
		if sh := c.shards.get(id); sh != nil && sh.replica == replica {
			ok := sh.raft.ReadIndex(ctx) == nil
			sh.caughtUp.Store(ok)
			return ok
		}
		if pause.Wait(ctx, nil) != nil { // follow has not started the replica yet
			return false
		}
	}
}
