package cluster

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// checkInSync refuses to append with acks=all where fewer replicas live than min.insync.replicas
// asks for.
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

// checkStoredInSync is checkInSync of a partition in the store of this node. One that
// was deleted meanwhile passes: the append finds out.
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

// liveReplicas counts the replicas of a shard that vote on what is acknowledged, and whose nodes
// live and are not stalled. One that is being built has no vote yet, and may have nothing; one that is to go has
// its vote until it goes.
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

// fullReplicas is how many replicas a shard should have: the smaller number while it is being
// changed.
func fullReplicas(s *raftmeta.Shard) int { return min(s.Factor, len(s.Voters())) }

// enoughInSync tells whether as many replicas live as min.insync.replicas asks for, which counts
// for all of them where it is more.
func enoughInSync(s *raftmeta.Shard, live, minInSync int) bool {
	return live >= min(minInSync, fullReplicas(s))
}
