package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

// A follower learns of a deletion only after it has stored the records before it, from the Raft log or in a snapshot. If
// its disk has no space for those, it would keep the deleted data forever. So it is replaced like a damaged replica,
// which deletes its data before it receives any.

// shrunkShare is the share of a replica, as a divisor, by which the leader's copy must be smaller. It keeps a node from
// copying a large shard again for a small gain.
const shrunkShare = 16

// ShardBytes returns the size of a node's replica of a shard.
type ShardBytes func(ctx context.Context, node base.NodeID, shard base.ShardID) (int64, error)

// watchFullDisk has the replicas replaced that are stuck for lack of space, until the node closes. A replica is stuck if it has
// applied nothing between two checks.
func (rp *Repairer) watchFullDisk(measure ShardBytes) {
	timer := rp.core.Clock.NewTimer(repairRetry)
	defer timer.Stop()
	var lagging map[base.ShardID]base.RaftIndex // at the last check
	for {
		select {
		case <-timer.C():
		case <-rp.core.Ctx.Done():
			return
		}
		var errs []error
		before := lagging
		lagging = rp.laggingReplicas()
		for shard, applied := range lagging {
			if before[shard] != applied {
				continue
			}
			if err := rp.replaceIfShrunk(rp.core.Ctx, shard, measure); err != nil {
				errs = append(errs, fmt.Errorf("shard %d: %w", shard, err))
			}
		}
		if rp.core.Ctx.Err() == nil {
			rp.core.ReportBlocked("cannot replace a replica that lacks space to catch up", errors.Join(errs...))
		}
		timer.Reset(repairRetry)
	}
}

// laggingReplicas returns the applied index of each data shard whose entries or snapshot this node has rejected for lack of space.
func (rp *Repairer) laggingReplicas() map[base.ShardID]base.RaftIndex {
	lagging := make(map[base.ShardID]base.RaftIndex)
	transfers := rp.core.Transport.Transfers()
	for s := range rp.core.Machine.Image().ShardsOn(rp.core.Self) {
		var refused base.RaftIndex // the index of a rejected snapshot, which stays listed after the replica has caught up
		for _, t := range transfers {
			if t.Shard == s.ID && t.Incoming && t.Refused != "" {
				refused = t.Index
			}
		}
		stalled := rp.core.Transport.ShardStalled(s.ID)
		if s.Kind == raftmeta.ShardMetadata || refused == 0 && !stalled {
			continue
		}
		// A replica without a readable index is installing a snapshot, or is damaged.
		if applied, err := rp.core.Store.AppliedIndex(s.ID); err == nil && applied > 0 && (stalled || applied < refused) {
			lagging[s.ID] = applied
		}
	}
	return lagging
}

// replaceIfShrunk has the local replica of a shard replaced if that frees space.
func (rp *Repairer) replaceIfShrunk(ctx context.Context, shard base.ShardID, measure ShardBytes) error {
	s, leader := rp.core.Machine.Image().Shard(shard), rp.core.Leading(shard).Node
	if s == nil || s.Moving() || leader == 0 {
		return nil
	}
	r, ok := s.On(rp.core.Self)
	if !ok || !r.State.Stays() {
		return nil
	}
	here, err := rp.core.Store.ShardBytes(shard)
	if err != nil {
		return err
	}
	there, err := measure(ctx, leader, shard)
	if err != nil || here-there < max(here/shrunkShare, rp.core.Store.PromptBytes()) {
		return err
	}
	rp.mu.Lock()
	rp.stuck[shard] = r.ID
	rp.mu.Unlock()
	if err := rp.loseReplica(ctx, storetype.LogReplica{Shard: shard, Replica: r.ID}); err != nil {
		rp.mu.Lock()
		defer rp.mu.Unlock()
		delete(rp.stuck, shard)
		return err
	}
	rp.core.Logger.Warn("replica lacks space to catch up; replacing it to free deleted data", "shard", shard, "replica", r.ID,
		"bytes", here, "leader_bytes", there)
	return nil
}
