package leadership

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/raftmeta"
)

// Successors returns the voters that should take over from a leader that has to go, best first.
func Successors(img *raftmeta.Image, table *eligibility.Table, shard base.ShardID, leader base.NodeID) []raftmeta.Replica {
	return slices.DeleteFunc(Rank(img, table, shard), func(r raftmeta.Replica) bool { return r.Node == leader })
}

// Fitter returns the Successors that have lesser drawbacks than the leader. The leader should step aside for them at once.
func Fitter(img *raftmeta.Image, table *eligibility.Table, shard base.ShardID, leader base.NodeID) []raftmeta.Replica {
	// A leader whose replica is corrupt or being removed is judged like a voter that stays. The move of that replica
	// transfers the leadership, at the step that needs it.
	own := drawbacksOf(img, table, shard, raftmeta.Replica{Node: leader, State: raftmeta.ReplicaVoter})
	if own == (drawbacks{}) {
		return nil // the usual case
	}
	return slices.DeleteFunc(Successors(img, table, shard, leader), func(r raftmeta.Replica) bool {
		return drawbacksOf(img, table, shard, r).compare(own) >= 0
	})
}

// Reclaimer returns the voter to which a leader that has no Fitter one should hand the shard, to keep the leaders
// balanced. For example, the shard's preferred node has restarted, and another was elected meanwhile. That transfer
// is not urgent, and ok is false unless the first voter in the Rank is entirely fit.
func Reclaimer(img *raftmeta.Image, table *eligibility.Table, shard base.ShardID, leader base.NodeID) (best raftmeta.Replica, ok bool) {
	ranked := Rank(img, table, shard)
	if len(ranked) == 0 || ranked[0].Node == leader {
		return raftmeta.Replica{}, false
	}
	best = ranked[0]
	stays := best.State == raftmeta.ReplicaVoter && !img.Broker(best.Node).Draining
	return best, stays && table.May(best.Node, eligibility.ReclaimLeadership)
}

// Preferred returns the replica that a Kafka client's preferred election makes the leader: that on the first node of
// the shard's preferred order, which must not be empty. If it is not also the first in the Rank, it would only step aside
// again. whyNot then has the reason, as the end of a sentence about the node.
func Preferred(img *raftmeta.Image, table *eligibility.Table, s *raftmeta.Shard) (r raftmeta.Replica, whyNot string) {
	node := s.Preferred[0]
	r, runs := s.On(node)
	switch b := img.Broker(node); {
	case b == nil || !b.Live():
		return r, "is down"
	case b.Draining:
		return r, "is draining"
	case !runs || r.State != raftmeta.ReplicaVoter:
		return r, "has no voting replica yet"
	case len(Fitter(img, table, s.ID, node)) > 0:
		return r, drawbacksOf(img, table, s.ID, r).String()
	}
	return r, ""
}
