package replicas

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

const PreferredLeaderDelay = preferredLeaderDelay

func (mgr *Manager) ApplyImage(img *raftmeta.Image) { mgr.applyImage(img) }

func (mgr *Manager) CheckReady(ctx context.Context, id base.ShardID, r raftmeta.Replica) error {
	return mgr.checkReady(ctx, mgr.shards.Get(id).Raft.Shard, r)
}

// ReconcileAsNewLeader stops a shard's reconciliation loop, and reconciles its partitions with img once.
func (mgr *Manager) ReconcileAsNewLeader(ctx context.Context, id base.ShardID, img *raftmeta.Image) error {
	mgr.StopReconciling(id)
	s := mgr.shards.Get(id)
	s.matched = matchedImage{}
	return s.reconcilePartitions(ctx, img)
}
