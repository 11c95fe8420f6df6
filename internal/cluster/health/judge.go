package health

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health/cutlinks"
	"github.com/leatlog/leat/internal/cluster/health/slownodes"
	"github.com/leatlog/leat/internal/cluster/routing"
)

// judge collects the findings of all detectors, and publishes the table of what each node may do. It is called after each
// sample of the vitals, so about once a second, and whenever news about a sick node or a disk arrives.
func (mon *Monitor) judge() {
	mon.judging.Lock()
	defer mon.judging.Unlock()
	v := mon.vitals.Verdicts()
	f := eligibility.Findings{
		Sick:      slices.Collect(maps.Keys(v.Sick)),
		Symptoms:  make(map[base.NodeID]string),
		Distant:   v.Distant,
		SlowDisks: slices.Collect(maps.Keys(v.SlowDirs)),
		Hung:      mon.hungNodes(0),
		LongHung:  mon.hungNodes(mon.core.Config.SessionTimeout),
		Full:      mon.disks.fullNodes(),
		Cuts:      mon.links.Cuts(),
		Pace:      eligibility.Pace{RoundTrip: v.RoundTrip, SlowQuorum: v.SlowQuorum, Doublings: v.Doublings},
	}
	for node, symptom := range v.Acute {
		f.Symptoms[node] = string(symptom)
	}
	f.Shunned, f.IgnoredLeaders = mon.shunned.Update(shunCluster{mon.links, mon}, mon.core.Faults, time.Now())

	if mon.core.Eligibility.Set(eligibility.Judge(f)) {
		for _, sh := range mon.core.Shards.All() {
			sh.Kick() // its leader may have to step aside
		}
	}
}

// hungFor returns for how long this node's disk has not responded, if that counts as a hang, and otherwise 0.
func (mon *Monitor) hungFor() time.Duration {
	stalled := mon.core.Store.LogSyncs().Stalled()
	if stalled < mon.vitals.Verdicts().HangTime() {
		return 0
	}
	return stalled
}

// hungNodes returns the nodes whose disks have hung for longer than d. The other nodes report their hungFor in their heartbeats.
func (mon *Monitor) hungNodes(d time.Duration) []base.NodeID {
	nodes := slices.DeleteFunc(mon.LastReports().Hung(d), func(node base.NodeID) bool { return node == mon.core.Self })
	if mon.hungFor() > d {
		nodes = append(nodes, mon.core.Self)
	}
	return nodes
}

// shunCluster implements latepeers.Cluster.
type shunCluster struct {
	*cutlinks.Prober
	mon *Monitor
}

func (c shunCluster) Unfit(node base.NodeID) bool {
	b := c.mon.core.Machine.Image().Broker(node)
	return b != nil && (b.Fenced || c.mon.vitals.Verdicts().Sick[node] == slownodes.PoorContact)
}

func (c shunCluster) Replaceable(node base.NodeID) (shards []base.ShardID) {
	img, without := c.mon.core.Machine.Image(), append(c.mon.hungNodes(0), node)
	for s := range img.Shards() {
		if c.mon.core.Leaders.Newest(s.ID).Node == node && routing.HasQuorum(img, s, without...) {
			shards = append(shards, s.ID)
		}
	}
	return shards
}
