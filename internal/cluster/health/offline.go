package health

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// offlineTracker decides which shards are reported as offline. Requests are routed without it: they
// try the leader that Raft last named.
type offlineTracker struct {
	reports atomic.Pointer[routing.Reports] // from the last heartbeat response
	// since has the time at which each current condition began. The heartbeat loop owns it.
	since  map[shardCondition]time.Time
	own    atomic.Pointer[routing.Report]
	shards atomic.Pointer[[]base.ShardID] // see Offline
}

// shardCondition says that a shard has no leader, or that this node leads it without a quorum of
// unfenced voters.
type shardCondition struct {
	shard   base.ShardID
	leading bool
}

// LastReports returns the nodes' reports from the controller's last response.
func (mon *Monitor) LastReports() routing.Reports {
	if all := mon.offline.reports.Load(); all != nil {
		return *all
	}
	return nil
}

func (t *offlineTracker) ownReport() routing.Report {
	if r := t.own.Load(); r != nil {
		return *r
	}
	return routing.Report{}
}

// ifOnline returns at, without its node if the shard is offline. The metadata shard is exempt: it
// must have a leader before any node can be unfenced.
func (mon *Monitor) ifOnline(img *raftmeta.Image, at routing.Leadership) routing.Leadership {
	if at.Shard != raftmeta.MetadataShard && !mon.LastReports().Online(img, at) {
		at.Node = 0
	}
	return at
}

// surveyLeaders updates this node's report, and logs the partitions that are offline. It ignores
// conditions younger than half a SessionTimeout, which an election or Raft's quorum check may end.
func (mon *Monitor) surveyLeaders() {
	img, now := mon.core.Machine.Image(), mon.core.Clock.Now()
	since := make(map[shardCondition]time.Time)
	lasts := func(condition shardCondition) bool {
		began, ok := mon.offline.since[condition]
		if !ok {
			began = now
		}
		since[condition] = began
		return now.Sub(began) >= mon.core.Config.SessionTimeout/2
	}
	report := routing.Report{Leaderless: make(map[base.ShardID]uint64), Leading: make(map[base.ShardID]uint64), Hung: mon.hungFor()}
	hung := mon.LastReports().Hung(0)
	var offline []base.ShardID
	for s := range img.Shards() {
		if s.ID == raftmeta.MetadataShard {
			continue
		}
		at := mon.core.Leading(s.ID)
		// Without a replica, at comes from the controller, which remembers this node's lost directory as the leader.
		leads := at.Node == mon.core.Self && mon.core.Shards.Get(s.ID) != nil
		if at.Node == mon.core.Self && !leads && mon.core.Store.KnownCorrupt(s.ID) {
			report.Leaderless[s.ID] = at.Term // the replica is lost, and an only voter has no successor
		}
		switch {
		case leads && !routing.HasQuorum(img, s, hung...) && lasts(shardCondition{s.ID, true}):
			// The metadata says that the shard has no quorum, but Raft has kept this leader. So its fenced followers
			// are cut off only from the controller, and the shard works.
			report.Leading[s.ID] = at.Term
		case mon.CurrentLeader(s.ID).Node == 0 && lasts(shardCondition{s.ID, false}):
			// Nodes without a replica may still take this node for the leader, until the controller passes this report on.
			if _, here := s.On(mon.core.Self); here && at.Node == 0 {
				report.Leaderless[s.ID] = at.Term
			}
			if s.Partitions > 0 {
				offline = append(offline, s.ID)
			}
		}
	}
	mon.offline.since = since
	mon.offline.own.Store(&report)
	mon.offline.shards.Store(&offline)
	mon.logOffline(img, offline)
}

// Offline returns the shards whose partitions the last survey has logged as offline.
func (mon *Monitor) Offline() []base.ShardID {
	if all := mon.offline.shards.Load(); all != nil {
		return *all
	}
	return nil
}

// DiskAlerts describes the slow disks, and the partitions that hung disks keep offline.
func (mon *Monitor) DiskAlerts() []string {
	img, alerts := mon.core.Machine.Image(), mon.vitals.DiskAlerts()
	if mon.noQuorum.Load() {
		return alerts // the reports are stale
	}
	for _, node := range mon.LastReports().Hung(0) {
		offline := 0
		for s := range img.ShardsOn(node) {
			if mon.CurrentLeader(s.ID).Node == 0 {
				offline += s.Partitions
			}
		}
		if offline > 0 {
			alerts = append(alerts, fmt.Sprintf("%d partitions are offline and have a replica on node %d, whose disk hangs; repair the disk", offline, node))
		}
	}
	return alerts
}

// offlineTopicsMax bounds the topics that one log message names.
const offlineTopicsMax = 10

func (mon *Monitor) logOffline(img *raftmeta.Image, shards []base.ShardID) {
	const message = "partitions are offline"
	if len(shards) == 0 {
		mon.core.Faults.End(message)
		return
	}
	partitions, topics := 0, make(map[string]bool)
	for _, shard := range shards {
		for _, p := range img.PartitionsOf(shard) {
			partitions, topics[img.TopicByID(p.Topic).Name] = partitions+1, true
		}
	}
	names := slices.Sorted(maps.Keys(topics))
	mon.core.Faults.Begin(slog.LevelWarn, message, fmt.Sprint(shards),
		fmt.Errorf("no leader for %d partitions of %d topics, including %q", partitions, len(names), names[:min(len(names), offlineTopicsMax)]), message)
}

// quorumCheckTimeout bounds CheckQuorum. It is longer than an election.
const quorumCheckTimeout = 3 * time.Second

// CheckQuorum returns engine.ErrNoQuorum unless a ReadIndex on the metadata shard succeeds.
func (mon *Monitor) CheckQuorum(ctx context.Context) error {
	if !mon.noQuorum.Load() {
		check, cancel := context.WithTimeout(ctx, mon.core.Pace().Stretch(quorumCheckTimeout))
		defer cancel()
		defer context.AfterFunc(mon.core.Changing, cancel)()
		if mon.core.MetaShard().ReadIndex(check) == nil {
			return nil
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return mon.core.OrClosed(fmt.Errorf("%w: node %d cannot reach a majority of the metadata voters, or its own disk is stalled", engine.ErrNoQuorum, mon.core.Self))
}

// CurrentLeader is like Core.Leading, but returns no leader for a shard that is offline, or where the node's
// knowledge may be stale. Leaders of shards without a local replica are learned from heartbeat
// responses, and a metadata observer never times out its leader; without a quorum nothing corrects either.
func (mon *Monitor) CurrentLeader(shard base.ShardID) routing.Leadership {
	at := mon.ifOnline(mon.core.Machine.Image(), mon.core.Leading(shard))
	if mon.noQuorum.Load() && (shard == raftmeta.MetadataShard || mon.core.Shards.Get(shard) == nil) {
		at.Node = 0
	}
	return at
}
