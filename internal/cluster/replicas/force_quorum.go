package replicas

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Forced reconfiguration of data shards. When nodes are permanently lost but the metadata keeps its
// quorum, the cluster runs while some shards are unavailable. Recovery then changes no replica. It
// stores a raftmeta.KeepReplicas command, which the node proposes at its next start. A local
// replica is forced to be its shard's only member only after the metadata accepts the command, and
// stays stopped until then. So a lost node either returns before that and nothing changes, or is
// rejected forever.

// quorumForcer carries out that reconfiguration.
type quorumForcer struct {
	core    *core.Core
	manager *Manager
	// keeping lists the shards awaiting forced reconfiguration to their local replicas; nil
	// afterwards.
	keeping atomic.Pointer[raftmeta.KeepReplicas]
}

// load reads the command that recovery.Recover stored.
func (q *quorumForcer) load() error {
	keep, err := recovery.Pending[*raftmeta.KeepReplicas](q.core.Store, recovery.KeepSetting)
	q.keeping.Store(keep)
	return err
}

// awaitsRecovery reports whether a shard's local replica must stay stopped for a forced
// reconfiguration.
func (q *quorumForcer) awaitsRecovery(shard base.ShardID) bool {
	keep := q.keeping.Load()
	return keep != nil && slices.ContainsFunc(keep.Kept, func(k raftmeta.KeptShard) bool { return k.Shard == shard })
}

// run reconfigures shards to their surviving local replicas. It retries until it
// succeeds, the cluster rejects the command, or the node closes.
func (q *quorumForcer) run() {
	keep := q.keeping.Load()
	pause := base.NewBackoff(q.core.Clock, 100*time.Millisecond, followRetry)
	for {
		err := q.runOnce(q.core.Ctx, keep)
		if q.core.Ctx.Err() != nil || q.core.Failing.Err() != nil {
			return
		}
		if _, ok := errors.AsType[*raftmeta.Error](err); ok {
			q.core.Logger.Error("forced reconfiguration rejected; nothing was changed", "lost", nodesOf(keep), "err", err)
			err = q.core.Store.Update(func(tx *store.Tx) error { return tx.Delete(recovery.KeepSetting) })
		}
		q.core.ReportBlocked("forced reconfiguration of shards failed; retrying", err)
		if err == nil {
			q.keeping.Store(nil)
			q.manager.wakeFollow()
			return
		}
		if pause.Wait(q.core.Ctx, nil) != nil {
			return
		}
	}
}

func nodesOf(keep *raftmeta.KeepReplicas) []base.NodeID {
	nodes := make([]base.NodeID, len(keep.Lost))
	for i, b := range keep.Lost {
		nodes[i] = b.Node
	}
	return nodes
}

// runOnce makes one attempt. It returns a *raftmeta.Error if the cluster rejects the
// removal of the lost nodes.
func (q *quorumForcer) runOnce(ctx context.Context, keep *raftmeta.KeepReplicas) error {
	if err := q.awaitFenced(ctx, keep.Lost); err != nil {
		return err
	}
	kept := make([]raftmeta.KeptReplica, len(keep.Kept))
	for i, k := range keep.Kept {
		kept[i] = k.KeptReplica
	}
	_, img, err := q.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		cmd, err := raftmeta.PlanKeepReplicas(img, keep.Lost, kept)
		if cmd == nil || err != nil {
			return nil, err
		}
		return cmd, nil
	})
	if err != nil {
		return err
	}
	q.manager.exclude(img) // before any of the replicas starts
	var forced []store.ForcedReplica
	left := make(map[base.ShardID]bool)
	for _, k := range kept {
		s := img.Shard(k.Shard)
		if s == nil {
			continue // deleted since
		}
		if !s.GoesOnWith(k.Replica) || slices.ContainsFunc(keep.Lost, func(b raftmeta.BrokerEpoch) bool { return !img.Broker(b.Node).Removed }) {
			left[k.Shard] = true
			continue
		}
		f, err := multiraft.Force(q.core.Store, storetype.LogReplica{Shard: k.Shard, Replica: k.Replica}, q.core.Name(), true)
		if err != nil {
			return err
		}
		forced = append(forced, f)
	}
	err = q.core.Store.Update(func(tx *store.Tx) error {
		for _, f := range forced {
			if err := tx.ForceReplica(f); err != nil {
				return err
			}
		}
		return tx.Delete(recovery.KeepSetting)
	})
	if err != nil {
		return err
	}
	if len(left) > 0 {
		q.core.Logger.Warn("skipping shards that were reassigned or regained quorum since \"leat cluster recover\" ran", "shards", slices.Sorted(maps.Keys(left)))
	}
	q.core.Logger.Warn("shards recovered from their last replicas", "lost", nodesOf(keep), "shards", len(forced))
	return nil
}

// awaitFenced waits until the lost nodes are fenced, or for the longest time that fencing can take.
func (q *quorumForcer) awaitFenced(ctx context.Context, lost []raftmeta.BrokerEpoch) error {
	bound, cancel := context.WithTimeout(ctx, core.RestartSessions*q.core.Config.SessionTimeout)
	defer cancel()
	w := q.core.Machine.Watch(nil)
	defer w.Close()
	for {
		d, err := w.Next(bound)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil || !slices.ContainsFunc(lost, func(l raftmeta.BrokerEpoch) bool {
			b := d.To.Broker(l.Node)
			return b != nil && b.Epoch == l.Epoch && b.Live()
		}) {
			return nil // after a timeout, the command will be rejected
		}
	}
}

// exclude makes the local shards ignore messages from removed nodes.
func (mgr *Manager) exclude(img *raftmeta.Image) {
	var removed []base.NodeID
	for b := range img.RemovedBrokers() {
		removed = append(removed, b.ID)
	}
	mgr.core.Raft.Exclude(removed)
}
