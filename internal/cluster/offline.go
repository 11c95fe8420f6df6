package cluster

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/raftmeta"
)

// offlineTracker decides which shards are reported as offline. Requests are routed without it: they
// try the leader that Raft last named.
type offlineTracker struct {
	reports atomic.Pointer[routing.Reports] // from the last heartbeat response
	// since has the time at which each current condition began. The heartbeat loop owns it.
	since map[shardCondition]time.Time
	own   atomic.Pointer[routing.Report]
}

// shardCondition says that a shard has no leader, or that this node leads it without a quorum of
// unfenced voters.
type shardCondition struct {
	shard   base.ShardID
	leading bool
}

func (t *offlineTracker) lastReports() routing.Reports {
	if all := t.reports.Load(); all != nil {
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
func (c *Node) ifOnline(img *raftmeta.Image, at routing.Leadership) routing.Leadership {
	if at.Shard != raftmeta.MetadataShard && !c.offline.lastReports().Online(img, at) {
		at.Node = 0
	}
	return at
}

// surveyLeaders updates this node's report, and logs the partitions that are offline. It ignores
// conditions younger than half a SessionTimeout, which an election or Raft's quorum check may end.
func (c *Node) surveyLeaders() {
	img, now := c.machine.Image(), c.clock.Now()
	since := make(map[shardCondition]time.Time)
	lasts := func(condition shardCondition) bool {
		began, ok := c.offline.since[condition]
		if !ok {
			began = now
		}
		since[condition] = began
		return now.Sub(began) >= c.cfg.SessionTimeout/2
	}
	report := routing.Report{Leaderless: make(map[base.ShardID]uint64), Leading: make(map[base.ShardID]uint64)}
	var offline []base.ShardID
	for s := range img.Shards() {
		if s.ID == raftmeta.MetadataShard {
			continue
		}
		at := c.leading(s.ID)
		if at.Node == c.self && !routing.HasQuorum(img, s) && lasts(shardCondition{s.ID, true}) {
			report.Leading[s.ID] = at.Term
		} else if c.currentLeader(s.ID).Node == 0 && lasts(shardCondition{s.ID, false}) {
			if _, here := s.On(c.self); here && at.Node == 0 {
				report.Leaderless[s.ID] = at.Term
			}
			if s.Partitions > 0 {
				offline = append(offline, s.ID)
			}
		}
	}
	c.offline.since = since
	c.offline.own.Store(&report)
	c.logOffline(img, offline)
}

// offlineTopicsMax bounds the topics that one log message names.
const offlineTopicsMax = 10

func (c *Node) logOffline(img *raftmeta.Image, shards []base.ShardID) {
	const message = "partitions are offline"
	if len(shards) == 0 {
		c.faults.End(message)
		return
	}
	partitions, topics := 0, make(map[string]bool)
	for _, shard := range shards {
		for _, p := range img.PartitionsOf(shard) {
			partitions, topics[img.TopicByID(p.Topic).Name] = partitions+1, true
		}
	}
	names := slices.Sorted(maps.Keys(topics))
	c.faults.Begin(slog.LevelWarn, message, fmt.Sprint(shards),
		fmt.Errorf("no leader for %d partitions of %d topics, including %q", partitions, len(names), names[:min(len(names), offlineTopicsMax)]), message)
}
