package cluster

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// checkInSync rejects an acks=all append if fewer replicas are live than min.insync.replicas.
func (c *Node) checkInSync(to *Partition) error {
	want := to.topic.state.Load().rules.MinInSync
	if want <= 1 {
		return nil
	}
	img := c.machine.Image()
	s := img.Shard(to.shard)
	if s == nil {
		return nil
	}
	if live := liveReplicas(img, s, c.stalled); !enoughInSync(s, live, want) {
		return &engine.NotEnoughReplicasError{Topic: to.topic.name, Partition: to.number, InSync: live, MinInSync: want}
	}
	return nil
}

// checkStoredInSync is checkInSync for a partition in the local store. A deleted partition passes,
// and the append reports the error.
func (c *Node) checkStoredInSync(p *store.Partition) error {
	ref, ok := c.machine.Image().PartitionIn(p.Shard(), p.ID())
	if !ok {
		return nil
	}
	t := c.topicByID(engine.TopicID(ref.Topic))
	if t == nil {
		return nil
	}
	to := t.partition(ref.Number)
	if to == nil {
		return nil
	}
	return c.checkInSync(to)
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
