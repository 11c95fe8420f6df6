package loss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/raftmeta"
)

// Node is a stopped cluster node. It keeps this package free of Raft, which some builds leave out.
type Node interface {
	ID() base.NodeID
	// Image returns the node's copy of the metadata.
	Image() *raftmeta.Image
	// ResetReplica is multiraft.Reset.
	ResetReplica(shard *raftmeta.Shard, replica base.ReplicaID) error
}

// resetReplicas reports the node's damaged replicas, and resets those that are their shard's only voter.
func (a *acceptance) resetReplicas(holes []store.Hole) error {
	if a.node == nil {
		return nil
	}
	a.reset = make(map[base.ShardID]bool)
	img := a.node.Image()
	for shard := range img.ShardsOn(a.node.ID()) {
		here, runs := shard.On(a.node.ID())
		if !runs || shard.ID == raftmeta.MetadataShard {
			continue
		}
		err := a.store.CheckReplica(shard.ID, here.ID)
		lost := errors.Is(err, store.ErrReplicaLost)
		if err != nil && !lost {
			return err
		}
		// A hole that only the Raft log refers to has no offsets, but the store has marked its shard.
		hasHole := a.store.KnownCorrupt(shard.ID) || slices.ContainsFunc(holes, func(h store.Hole) bool { return h.Shard == shard.ID })
		if !lost && !hasHole {
			continue
		}
		r := Replica{Shard: shard.ID, Only: isOnlyVoter(shard, here)}
		for id := range img.PartitionsOf(shard.ID) {
			r.Partitions = append(r.Partitions, a.names[id])
		}
		slices.SortFunc(r.Partitions, base.TopicPartition.Compare)
		a.report.Replicas = append(a.report.Replicas, r)
		if !r.Only {
			continue
		}
		if err := a.node.ResetReplica(shard, here.ID); err != nil {
			return err
		}
		a.reset[shard.ID], a.changed = lost, true
	}
	return nil
}

// isOnlyVoter reports whether a shard's other replicas are still being added, as in a drain that the damage has stopped.
func isOnlyVoter(shard *raftmeta.Shard, here raftmeta.Replica) bool {
	isLearner := func(r raftmeta.Replica) bool {
		return r.State == raftmeta.ReplicaAdding || r.State == raftmeta.ReplicaAddingObserver
	}
	return !isLearner(here) && !slices.ContainsFunc(shard.Replicas, func(r raftmeta.Replica) bool { return r.ID != here.ID && !isLearner(r) })
}

// restoreRows builds the missing rows of the reset replicas. A standalone Log builds its own when it opens a partition.
func (a *acceptance) restoreRows(ctx context.Context) error {
	for shard := range a.reset {
		members, err := a.store.ShardPartitions(shard)
		if err != nil {
			return err
		}
		for _, id := range members {
			name, exists := a.names[id]
			if !exists || a.node.Image().Topic(name.Topic).Configs[topicconfig.TableProperty] != "true" {
				continue
			}
			if err := cmp.Or(ctx.Err(), a.store.RestoreRows(id)); err != nil {
				return fmt.Errorf("building the rows of table %q partition %d: %w", name.Topic, name.Partition, err)
			}
		}
	}
	return nil
}
