package health

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/vitals"
	"github.com/leatlog/leat/raftmeta"
)

// A leader whose links are saturated cannot transfer its leadership, because no follower catches up. But its messages
// keep arriving, however late, so Raft elects no other. Its followers therefore ignore it for a while.
const (
	deposeInterval = time.Second
	// transferTime is how long an unfit node has to transfer its leaderships.
	transferTime = 2 * time.Second
	// ignoreTime is long enough that the periods of two followers overlap for an election.
	ignoreTime = 5 * time.Second
	// deposePeriod is the time between attempts. The pause keeps a shard available if its quorum turns out to need the leader.
	deposePeriod = 30 * time.Second
)

// deposeLeaders replaces the leaders that are fenced or have poor contact, until the node closes.
func (mon *Monitor) deposeLeaders() {
	c := mon.core
	defer c.Traffic.Ignore(nil)
	var unfitSince map[base.NodeID]time.Time
	for base.Sleep(c.Ctx, base.SystemClock{}, deposeInterval) == nil {
		img, before, now := c.Machine.Image(), unfitSince, time.Now()
		unfitSince = make(map[base.NodeID]time.Time)
		ignored := make(map[base.ShardID]base.NodeID)
		for b := range img.Brokers() {
			if b.ID == c.Self || !b.Fenced && c.Vitals.All()[b.ID] != vitals.PoorContact {
				continue
			}
			since, ok := before[b.ID]
			if !ok {
				since = now
			}
			unfitSince[b.ID] = since
			if phase := now.Sub(since) % deposePeriod; phase >= transferTime && phase < transferTime+ignoreTime {
				mon.addReplaceable(ignored, img, b.ID)
			}
		}
		c.Traffic.Ignore(ignored)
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
