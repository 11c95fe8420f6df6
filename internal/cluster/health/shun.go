package health

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/reach"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/shun"
	"github.com/leatlog/leat/internal/cluster/vitals"
)

// shunLateNodes updates the core's shunned peers until the node closes.
func (mon *Monitor) shunLateNodes() {
	for base.Sleep(mon.core.Ctx, base.SystemClock{}, shun.Interval) == nil {
		mon.core.Shunned.Update(shunCluster{mon.links, mon}, mon.core.Faults, time.Now())
	}
}

// shunCluster implements shun.Cluster.
type shunCluster struct {
	*reach.Prober
	mon *Monitor
}

func (c shunCluster) Unfit(node base.NodeID) bool {
	b := c.mon.core.Machine.Image().Broker(node)
	return b != nil && (b.Fenced || c.mon.core.Vitals.All()[node] == vitals.PoorContact)
}

func (c shunCluster) Replaceable(node base.NodeID) (shards []base.ShardID) {
	img, without := c.mon.core.Machine.Image(), append(c.mon.LastReports().Hung(0), node)
	for s := range img.Shards() {
		if c.mon.core.Leaders.Newest(s.ID).Node == node && routing.HasQuorum(img, s, without...) {
			shards = append(shards, s.ID)
		}
	}
	return shards
}
