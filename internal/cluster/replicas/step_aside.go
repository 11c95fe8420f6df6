package replicas

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// fitness ranks the nodes as leaders. A higher value is better.
type fitness int

const (
	full    fitness = iota // accepts no records
	corrupt                // cannot create partitions; known only of this node
	sick
	distant
	fit fitness = math.MaxInt32 // less twice the node's Cuts
)

func (mgr *Manager) fitness(node base.NodeID, shard base.ShardID) fitness {
	connected := fit - 2*fitness(mgr.health.Links().Cuts(node))
	switch local := mgr.shards.Get(shard); {
	case shard != raftmeta.MetadataShard && mgr.disks.Full(node) != nil:
		return full
	case node == mgr.core.Self && local != nil && local.corrupt.Load():
		return corrupt
	case !mgr.core.Vitals.Sick(node) && !mgr.core.Vitals.Distant(node):
		return connected
	}
	others := slices.DeleteFunc(mgr.core.Machine.Image().LeaderPreference(shard), func(n base.NodeID) bool { return n == node })
	if mgr.health.Links().CutAmong(others, mgr.core.Vitals.Recovering(node)) {
		return connected - 1 // a slow leader is better than one that a voter cannot reach
	}
	if mgr.core.Vitals.Sick(node) {
		return sick
	}
	return distant
}

// fittestFirst returns a copy of nodes in descending order of fitness, and otherwise in the given order.
func (mgr *Manager) fittestFirst(nodes []base.NodeID, shard base.ShardID) []base.NodeID {
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b base.NodeID) int {
		return cmp.Compare(mgr.fitness(b, shard), mgr.fitness(a, shard))
	})
}

// StepAside transfers the leadership of a shard if another voter is fitter than this node, and a quorum has disk
// space. An error means that a transfer is due, and worth another attempt.
func (mgr *Manager) StepAside(ctx context.Context, raft *replication.Shard) (left bool, err error) {
	id, img := raft.ID(), mgr.core.Machine.Image()
	own := mgr.fitness(mgr.core.Self, id)
	if own == fit {
		return false, nil
	}
	nodes, noSpace := mgr.disks.VotersWithSpace(img, id)
	if noSpace != nil {
		return false, nil
	}
	for _, node := range mgr.fittestFirst(nodes, id) {
		r, ok := img.Shard(id).On(node)
		// A replica that is being removed would return the leadership, which only a full disk justifies.
		if !ok || mgr.fitness(node, id) <= own || own != full && r.State != raftmeta.ReplicaVoter {
			continue
		}
		if err = mgr.transferIfCaughtUp(ctx, raft, r); err == nil {
			return true, nil
		}
	}
	return false, err
}

// transferIfCaughtUp avoids hopeless transfers, each of which would block the shard's writes.
func (mgr *Manager) transferIfCaughtUp(ctx context.Context, raft *replication.Shard, to raftmeta.Replica) error {
	check, cancel := context.WithTimeout(ctx, max(preferredCheck, mgr.pollTimeout()))
	defer cancel()
	if near, err := mgr.mayLead(check, raft.ID(), to); !near {
		return errors.Join(replication.ErrNotReady, err)
	}
	return raft.Transfer(ctx, to.ID, mgr.readyToLead(raft.ID(), to))
}
