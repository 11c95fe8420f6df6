package controller

import (
	"maps"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/raftmeta"
)

// syncTracker decides which replicas are in sync, by the rule of Kafka's replica.lag.time.max.ms: a
// replica must have everything that its leader had lagMax ago.
type syncTracker struct {
	lagMax  time.Duration
	lagging health.LaggingReplicas // initially the previous controller's result
	nodes   map[base.NodeID]nodeProgress
}

// nodeProgress is the state of a node's replicas at its last heartbeat.
type nodeProgress struct {
	applied  health.AppliedIndexes
	replicas map[base.ShardID]replicaProgress
}

type replicaProgress struct {
	// target is the leader's applied index at targetAt. It changes when the replica has reached it.
	target   base.RaftIndex
	targetAt time.Time
	// caughtUp is the last time at which the leader had nothing that the replica lacks now.
	caughtUp time.Time
}

// observe records a heartbeat and returns the replicas that lag. leaderOf returns 0 for an unknown leader.
func (t *syncTracker) observe(img *raftmeta.Image, node base.NodeID, applied health.AppliedIndexes, leaderOf func(base.ShardID) base.NodeID, now time.Time) health.LaggingReplicas {
	next := make(health.LaggingReplicas)
	for b := range img.Brokers() {
		if !b.Live() {
			for s := range img.ShardsOn(b.ID) {
				next[b.ID] = append(next[b.ID], s.ID)
			}
		} else if shards := t.lagging[b.ID]; shards != nil {
			next[b.ID] = shards
		}
	}
	maps.DeleteFunc(t.nodes, func(id base.NodeID, _ nodeProgress) bool {
		b := img.Broker(id)
		return b == nil || !b.Live()
	})

	last, own := t.nodes[node].replicas, nodeProgress{applied, make(map[base.ShardID]replicaProgress)}
	t.nodes[node] = own
	var lagging []base.ShardID
	for s := range img.ShardsOn(node) {
		if r, _ := s.On(node); s.ID == raftmeta.MetadataShard || r.State == raftmeta.ReplicaAdding {
			continue // promotion requires a new replica to have caught up
		}
		leader := t.nodes[leaderOf(s.ID)]
		lags := next.Has(node, s.ID)
		if end, ok := leader.applied[s.ID]; ok {
			p, ok := last[s.ID]
			if !ok && !lags {
				p.caughtUp, p.targetAt = now, now
			}
			own.replicas[s.ID] = p.advance(applied[s.ID], end, now)
			lags = now.Sub(own.replicas[s.ID].caughtUp) > t.lagMax
		} else if p, ok := last[s.ID]; ok {
			own.replicas[s.ID] = p // an election does not reset the lag
		}
		if lags {
			lagging = append(lagging, s.ID)
		}
	}
	delete(next, node)
	if lagging != nil {
		next[node] = lagging
	}
	t.lagging = next
	return next
}

// advance returns p for a replica that has applied the given index while its leader is at end.
func (p replicaProgress) advance(applied, end base.RaftIndex, now time.Time) replicaProgress {
	switch {
	case applied >= end:
		return replicaProgress{target: end, targetAt: now, caughtUp: now}
	case applied >= p.target:
		return replicaProgress{target: end, targetAt: now, caughtUp: p.targetAt}
	}
	return p
}
