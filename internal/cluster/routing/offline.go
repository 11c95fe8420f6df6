package routing

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// Report lists the shards in which a node's Raft state has contradicted the metadata for a while. The
// values are Raft terms. It is immutable.
type Report struct {
	// Leaderless has the shards in which the node's replica knows no leader.
	Leaderless map[base.ShardID]uint64 `json:"leaderless,omitempty"`
	// Leading has the shards that the node leads with the votes of fenced nodes, which are cut off
	// only from the controller.
	Leading map[base.ShardID]uint64 `json:"leading,omitempty"`
	// Hung is how long the node's disk has not responded, once it counts as hung. Such a node is fenced only later, but
	// its replicas acknowledge nothing.
	Hung time.Duration `json:"hung,omitempty"`
}

// Reports holds each node's last Report, unless it is empty. It is immutable.
type Reports map[base.NodeID]Report

// With returns the reports after a node's heartbeat, without those of nodes that are not live.
func (all Reports) With(img *raftmeta.Image, node base.NodeID, r Report) Reports {
	next := Reports{}
	maps.Copy(next, all)
	next[node] = r
	maps.DeleteFunc(next, func(id base.NodeID, r Report) bool {
		return !isLive(img, id) || len(r.Leaderless)+len(r.Leading) == 0 && r.Hung == 0
	})
	return next
}

// Hung returns the nodes whose disks have hung for longer than d, in ascending order.
func (all Reports) Hung(d time.Duration) (nodes []base.NodeID) {
	for id, r := range all {
		if r.Hung > d {
			nodes = append(nodes, id)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Online reports whether a data shard counts as led by at.Node. It is the rule for every report of a
// leader or an offline partition; see docs/internals/decisions/0047-one-rule-for-offline-partitions.md.
func (all Reports) Online(img *raftmeta.Image, at Leadership) bool {
	s := img.Shard(at.Shard)
	if s == nil || !isLive(img, at.Node) {
		return false
	}
	if !HasQuorum(img, s, all.Hung(0)...) {
		_, leading := all[at.Node].Leading[s.ID]
		return leading && all[at.Node].Hung == 0
	}
	term, leaderless := all[at.Node].Leaderless[s.ID]
	return !leaderless || at.Term > term
}

// HasQuorum reports whether a majority of a shard's voters is neither lost nor on a fenced node, nor on one of
// the nodes in without.
func HasQuorum(img *raftmeta.Image, s *raftmeta.Shard, without ...base.NodeID) bool {
	var fenced []base.NodeID
	for _, r := range s.Replicas {
		if !isLive(img, r.Node) || slices.Contains(without, r.Node) {
			fenced = append(fenced, r.Node)
		}
	}
	_, offline := img.Remaining(s, fenced)
	return !offline
}

func isLive(img *raftmeta.Image, node base.NodeID) bool {
	b := img.Broker(node)
	return b != nil && b.Live()
}
