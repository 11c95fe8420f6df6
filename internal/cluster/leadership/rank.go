// Package leadership chooses the leader of a shard. Its functions are pure.
//
// Raft elects any voter that has all committed entries. [Rank] says which voter should lead, and every part of leat that
// moves a leadership follows it: a leader that steps aside, closes or is removed, an election that a Kafka client
// requests, and the followers of a leader whose connections have closed. After a silent failure, any voter may win the
// election, and then hands the shard on. Package replicas performs the transfers.
package leadership

import (
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/raftmeta"
)

// Rank returns the voters of a shard that are on live nodes, with the best leader first. Voters are ordered by their
// drawbacks. Voters with equal drawbacks keep the shard's order of preference, in which draining nodes come last.
// It returns nil for an unknown shard.
func Rank(img *raftmeta.Image, table *eligibility.Table, shard base.ShardID) []raftmeta.Replica {
	var voters []raftmeta.Replica
	drawbacksOn := make(map[base.NodeID]drawbacks)
	for _, node := range img.LeaderPreference(shard) {
		r, runs := img.Shard(shard).On(node)
		if b := img.Broker(node); runs && b != nil && b.Live() {
			voters = append(voters, r)
			drawbacksOn[node] = drawbacksOf(img, table, shard, r)
		}
	}
	slices.SortStableFunc(voters, func(a, b raftmeta.Replica) int { return drawbacksOn[a.Node].compare(drawbacksOn[b.Node]) })
	return voters
}

// drawbacks are the reasons against a voter as the leader, from the most serious to the least.
type drawbacks struct {
	// damaged is set if the replica lacks data, so that it could neither serve all reads nor rebuild other replicas.
	damaged bool
	// notStaying is set if the replica is being removed. The move would take the leadership from it again, and never finish
	// if its successor kept stepping aside.
	notStaying bool
	// full is set if the node accepts no records. Every write would fail.
	full bool
	// cutWeight grows with the node's cut links. The nodes at their other ends cannot write during an outage, and a link
	// that has just failed may fail again. That is worse than the slow writes of a sick or distant leader.
	cutWeight int
	sick      bool
	distant   bool
	// lacksListener is set if the node lacks a listener that other nodes have, so that some Kafka clients could not reach it.
	lacksListener bool
}

func drawbacksOf(img *raftmeta.Image, table *eligibility.Table, shard base.ShardID, r raftmeta.Replica) drawbacks {
	h := table.Handicap(r.Node)
	d := drawbacks{
		damaged:    r.State == raftmeta.ReplicaDamaged,
		notStaying: r.State != raftmeta.ReplicaVoter,
		cutWeight:  h.CutWeight,
		sick:       h.Sick,
		distant:    h.Distant,
	}
	// The metadata shard stores no records, and no Kafka client connects to its leader.
	if shard != raftmeta.MetadataShard {
		d.full = h.Full
		d.lacksListener = listen.MissingListener(img, r.Node) != ""
	}
	return d
}

// compare returns a negative number if d are the lesser drawbacks. The first field that differs decides.
func (d drawbacks) compare(other drawbacks) int {
	return cmp.Or(
		falseFirst(d.damaged, other.damaged),
		falseFirst(d.notStaying, other.notStaying),
		falseFirst(d.full, other.full),
		cmp.Compare(d.cutWeight, other.cutWeight),
		falseFirst(d.sick, other.sick),
		falseFirst(d.distant, other.distant),
		falseFirst(d.lacksListener, other.lacksListener),
	)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// String returns the most serious drawback as the end of a sentence about a node, or "" if there is none.
func (d drawbacks) String() string {
	switch {
	case d.damaged:
		return "has a corrupt replica"
	case d.notStaying:
		return "has no voting replica that stays"
	case d.full:
		return "has a full disk"
	case d.cutWeight > 0:
		return "has a cut link"
	case d.sick:
		return "is sick"
	case d.distant:
		return "is distant"
	case d.lacksListener:
		return "lacks a listener that other nodes have"
	}
	return ""
}
