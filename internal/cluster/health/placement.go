package health

import (
	"context"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/raftmeta"
)

// PreferredOrder returns a shard's voters, preferred leader first.
func PreferredOrder(s *raftmeta.Shard) []base.NodeID {
	nodes := s.Voters()
	rank := func(n base.NodeID) int { // nodes not yet in Preferred sort last
		return (slices.Index(s.Preferred, n) + len(s.Preferred) + 1) % (len(s.Preferred) + 1)
	}
	slices.SortStableFunc(nodes, func(a, b base.NodeID) int { return rank(a) - rank(b) })
	return nodes
}

// noLeaderEpoch means that the leader epoch is unknown.
const noLeaderEpoch base.LeaderEpoch = -1

func kafkaNodes(nodes []base.NodeID) []int32 {
	ids := make([]int32, len(nodes))
	for i, n := range nodes {
		ids[i] = int32(n)
	}
	return ids
}

// AdvertisedLeader returns the shard leader to report to clients: none if the shard is offline, and
// otherwise lastLeader. fresh reports that the shard has not elected its first leader, but can.
func (mon *Monitor) AdvertisedLeader(img *raftmeta.Image, shard base.ShardID) (at routing.Leadership, fresh bool) {
	fresh = mon.core.Leaders.Newest(shard).Node == 0 // read first, because a leader may be elected in between
	at = mon.ifOnline(img, mon.lastLeader(shard))
	if at.Node != 0 {
		return at, false
	}
	s := img.Shard(shard)
	at.Term = max(at.Term, mon.core.Leaders.Get(shard).Term)
	return at, fresh && (s == nil || routing.HasQuorum(img, s))
}

// lastLeader is Core.Leading, but returns the former leader during an election, just as Kafka's controller
// names a leader until it has a new one. The former leader returns a retriable error, whereas some
// clients treat a leaderless partition as a failure of the whole topic.
//
// A node without a quorum no longer names itself. It still names other former leaders: it may be
// the isolated node, and its clients can then reach them.
func (mon *Monitor) lastLeader(shard base.ShardID) routing.Leadership {
	at := mon.core.Leading(shard)
	if last := mon.core.Leaders.Newest(shard); at.Node == 0 && last.Node != 0 && (last.Node != mon.core.Self || !mon.noQuorum.Load()) {
		return last
	}
	return at
}

// AwaitAdvertisedLeader is advertisedLeader, but waits for the first leader of a new shard.
func (mon *Monitor) AwaitAdvertisedLeader(ctx context.Context, shard base.ShardID) routing.Leadership {
	ctx, cancel := context.WithTimeout(ctx, core.ReadyTimeout)
	defer cancel()
	for {
		changed := mon.core.Leaders.Next()
		at, fresh := mon.AdvertisedLeader(mon.core.Machine.Image(), shard)
		if !fresh {
			return at
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return at
		case <-mon.core.Ctx.Done():
			return at
		}
	}
}

// Placement returns a shard's leader and replicas as they are reported to clients.
func (mon *Monitor) Placement(img *raftmeta.Image, shard base.ShardID) kafkatype.Placement {
	at, fresh := mon.AdvertisedLeader(img, shard)
	p := kafkatype.Placement{Leader: core.KafkaNode(at.Node), Epoch: at.Epoch(), Shard: uint64(shard)}
	s := img.Shard(shard)
	if s == nil {
		return p
	}
	if fresh {
		// Name the preferred replica: it will be the first leader or redirect to it. Clients that
		// request all topics can already see this one.
		if order := img.LeaderPreference(shard); len(order) > 0 && mon.ifOnline(img, routing.Leadership{Shard: shard, Node: order[0]}).Node != 0 {
			p.Leader, p.Epoch = core.KafkaNode(order[0]), noLeaderEpoch
		}
	}
	nodes := PreferredOrder(s)
	p.Replicas = kafkaNodes(nodes)
	for _, n := range nodes {
		if b := img.Broker(n); b == nil || !b.Live() {
			p.Offline = append(p.Offline, int32(n))
		} else if r, ok := s.On(n); ok && r.State == raftmeta.ReplicaVoter && (n == at.Node || !mon.Lags(n, shard)) { // otherwise the replica is being built, or lags
			p.InSync = append(p.InSync, int32(n))
		}
	}
	return p
}
