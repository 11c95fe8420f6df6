package health

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// CheckInSync rejects an acks=all append if fewer replicas are live than min.insync.replicas.
func (mon *Monitor) CheckInSync(to *core.Partition) error {
	want := to.Topic.Rules().MinInSync
	if want <= 1 {
		return nil
	}
	img := mon.core.Machine.Image()
	s := img.Shard(to.Shard)
	if s == nil {
		return nil
	}
	if live := liveReplicas(img, s, mon.disks.stalled); !enoughInSync(s, live, want) {
		return &engine.NotEnoughReplicasError{Topic: to.Topic.Name, Partition: to.Number, InSync: live, MinInSync: want}
	}
	return nil
}

// CheckStoredInSync is CheckInSync for a partition in the local store. A deleted partition passes,
// and the append reports the error.
func (mon *Monitor) CheckStoredInSync(p *store.Partition) error {
	ref, ok := mon.core.Machine.Image().PartitionIn(p.Shard(), p.ID())
	if !ok {
		return nil
	}
	t := mon.core.TopicByID(engine.TopicID(ref.Topic))
	if t == nil {
		return nil
	}
	to := t.Partition(ref.Number)
	if to == nil {
		return nil
	}
	return mon.CheckInSync(to)
}

// liveReplicas counts a shard's voters on nodes that are live and not stalled. A replica being
// built has no vote yet and may be empty; a replica being removed votes until it is gone.
func liveReplicas(img *raftmeta.Image, s *raftmeta.Shard, stalled func(raftmeta.NodeID) bool) (live int) {
	for _, r := range s.Replicas {
		switch r.State {
		case raftmeta.ReplicaVoter, raftmeta.ReplicaRemoving, raftmeta.ReplicaLeaving, raftmeta.ReplicaDamaged:
			if b := img.Broker(r.Node); b != nil && b.Live() && !stalled(r.Node) {
				live++
			}
		}
	}
	return live
}

// fullReplicas returns how many replicas a shard should have. During a change of the replication
// factor, that is the smaller number.
func fullReplicas(s *raftmeta.Shard) int { return min(s.Factor, len(s.Voters())) }

// enoughInSync reports whether live satisfies min.insync.replicas, which is capped at the shard's
// replica count.
func enoughInSync(s *raftmeta.Shard, live, minInSync int) bool {
	return live >= min(minInSync, fullReplicas(s))
}

// Heartbeats carry the applied indexes of a node's replicas. The controller compares them with those of
// the leaders, and responds with the replicas that lag, so that every node reports the same ISR.

// LaggingReplicas lists the shards in which each node is out of sync, in ascending order. It is
// immutable. It includes all replicas of a fenced node, so that they do not appear in sync between the
// node's return and the next heartbeat.
type LaggingReplicas map[base.NodeID][]base.ShardID

// Has reports whether a node's replica of a shard is out of sync.
func (l LaggingReplicas) Has(node base.NodeID, shard base.ShardID) bool {
	_, ok := slices.BinarySearch(l[node], shard)
	return ok
}

// AppliedIndexes holds the applied index of each of a node's running replicas.
type AppliedIndexes map[base.ShardID]base.RaftIndex

// appliedIndexes returns the positions of this node's replicas. It omits a replica that cannot be read,
// which then counts as lagging.
func (mon *Monitor) appliedIndexes() AppliedIndexes {
	all := make(AppliedIndexes)
	for _, s := range mon.core.Shards.All() {
		if index, err := mon.core.Applied(s.ID); err == nil {
			all[s.ID] = index
		}
	}
	return all
}

// LastLagging returns the controller's last response.
func (mon *Monitor) LastLagging() LaggingReplicas {
	if l := mon.lagging.Load(); l != nil {
		return *l
	}
	return nil
}

// Lags reports whether a follower on a live node is out of sync. This node's replicas are until its
// first heartbeat has a response.
func (mon *Monitor) Lags(node base.NodeID, shard base.ShardID) bool {
	if l := mon.lagging.Load(); l != nil {
		return l.Has(node, shard) || mon.disks.stalled(node)
	}
	return node == mon.core.Self || mon.disks.stalled(node)
}
