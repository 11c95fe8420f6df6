package controller

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/raftmeta"
)

func TestSyncTracker(t *testing.T) {
	t.Parallel()
	m := coretest.New(t, 3, 1, 3)
	shard := m.Topic("t").Partition(0).Shard
	now := time.Unix(1000, 0)
	var tracker syncTracker
	elect := func() {
		tracker = syncTracker{lagMax: 9 * time.Second, lagging: tracker.lagging, nodes: make(map[base.NodeID]nodeProgress)}
	}
	report := func(node base.NodeID, applied health.AppliedIndexes) (lags bool) {
		return tracker.observe(m.Image(), node, applied, func(base.ShardID) base.NodeID { return 1 }, now).Has(2, shard)
	}
	beat := func(leader, follower base.RaftIndex) (lags bool) {
		now = now.Add(4 * time.Second)
		report(1, health.AppliedIndexes{shard: leader})
		return report(2, health.AppliedIndexes{shard: follower})
	}
	elect()
	for i := range base.RaftIndex(5) {
		require.False(t, beat(100*i+100, 100*i+50), "slightly behind a busy leader")
	}
	require.False(t, beat(600, 460))
	require.True(t, beat(700, 470), "lacks what the leader had 12 s ago")
	require.True(t, beat(800, 600), "catching up")
	require.False(t, beat(900, 850))

	m.Fence(2)
	require.True(t, report(1, health.AppliedIndexes{shard: 1000}), "fenced")
	require.True(t, beat(1000, 900), "has just returned")
	m.Apply(&raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: 2, Epoch: m.Image().Broker(2).Epoch}})
	elect()
	require.True(t, report(2, health.AppliedIndexes{shard: 910}), "the leader has not reported to the new controller")
	require.True(t, beat(1000, 920))
	require.False(t, beat(1000, 1000))
}

// A follower that makes no progress falls out of sync, however often its shard is without a leader.
func TestSyncTrackerKeepsLagAcrossElection(t *testing.T) {
	t.Parallel()
	m := coretest.New(t, 3, 1, 3)
	shard := m.Topic("t").Partition(0).Shard
	tracker := syncTracker{lagMax: 9 * time.Second, nodes: make(map[base.NodeID]nodeProgress)}
	for i, leader := range []base.NodeID{1, 0, 3, 3} {
		var lagging health.LaggingReplicas
		for _, node := range []base.NodeID{1, 3, 2} {
			applied := map[base.NodeID]base.RaftIndex{1: 200, 2: 100, 3: 200}[node]
			lagging = tracker.observe(m.Image(), node, health.AppliedIndexes{shard: applied}, func(base.ShardID) base.NodeID { return leader }, time.Unix(1000+4*int64(i), 0))
		}
		require.Equal(t, i == 3, lagging.Has(2, shard), "after %d s", 4*i)
	}
}
