package health

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/vitals"
	"github.com/leatlog/leat/raftmeta"
)

// A node behind congested links hears its verdict too late to act on it, while its own messages may arrive at once. Raft
// then keeps it as a leader, and it takes locks that it cannot end. So its peers act instead.
const (
	shunInterval = time.Second
	// punctualTime is how long a node must respond in time before it is no longer shunned. It covers two probes.
	punctualTime = 5 * time.Second
	// transferTime is how long the node has to transfer its leaderships. Its followers then ignore it, and elect another.
	transferTime = 2 * time.Second
	// ignoreTime is long enough that the periods of two followers overlap for an election.
	ignoreTime = 5 * time.Second
	// ignorePeriod is the time between attempts. The pause keeps a shard available if its quorum turns out to need the leader.
	ignorePeriod = 15 * time.Second
)

// shunLateNodes shuns the peers that respond too late, until the node closes. That begins once they are fenced or have poor
// contact, and lasts while they are late: those two states alternate, with gaps.
func (mon *Monitor) shunLateNodes() {
	c := mon.core
	type period struct{ began, late time.Time }
	periods := make(map[base.NodeID]period)
	for base.Sleep(c.Ctx, base.SystemClock{}, shunInterval) == nil {
		img, now := c.Machine.Image(), time.Now()
		for _, node := range mon.links.Late() {
			if p, ok := periods[node]; ok {
				periods[node] = period{p.began, now}
			} else if b := img.Broker(node); b != nil && (b.Fenced || c.Vitals.All()[node] == vitals.PoorContact) {
				periods[node] = period{now, now}
			}
		}
		maps.DeleteFunc(periods, func(_ base.NodeID, p period) bool { return now.Sub(p.late) >= punctualTime })
		shunned := core.Shunned{Nodes: slices.Collect(maps.Keys(periods)), Leaders: make(map[base.ShardID]base.NodeID)}
		for node, p := range periods {
			if phase := now.Sub(p.began) % ignorePeriod; phase >= transferTime && phase < transferTime+ignoreTime {
				mon.addReplaceable(shunned.Leaders, img, node)
			}
		}
		c.Traffic.Shun(shunned)
	}
}

// addReplaceable adds the shards that a node leads or has led last, and that have a quorum without it.
func (mon *Monitor) addReplaceable(to map[base.ShardID]base.NodeID, img *raftmeta.Image, node base.NodeID) {
	without := append(mon.LastReports().Hung(0), node)
	for s := range img.Shards() {
		if mon.core.Leaders.Newest(s.ID).Node == node && routing.HasQuorum(img, s, without...) {
			to[s.ID] = node
		}
	}
}
