package cluster

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// metadata is a state machine that a test applies commands to.
type metadata struct {
	*raftmeta.Machine
	t testing.TB
}

// newMetadata returns metadata with live nodes 1 to n, and the shard of its only topic.
func newMetadata(t testing.TB, n, factor int) (metadata, base.ShardID) {
	t.Helper()
	m := metadata{raftmeta.NewMachine(), t}
	m.apply(&raftmeta.Bootstrap{ClusterID: "c", Founders: []raftmeta.NodeID{1}, ShardsPerFactor: 1})
	for id := range raftmeta.NodeID(n) {
		id++
		r := m.apply(&raftmeta.RegisterBroker{Node: id, ClusterID: "c", Incarnation: raftmeta.Incarnation{byte(id)}, Directory: raftmeta.Directory{byte(id)},
			RaftAddr: fmt.Sprintf("h%d:1", id), ClientAddr: fmt.Sprintf("h%d:2", id), MinVersion: raftmeta.MetadataVersionMin, MaxVersion: raftmeta.MetadataVersionMax})
		m.apply(&raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: id, Epoch: r.Epoch}})
	}
	create, err := raftmeta.PlanCreateTopic(m.Image(), raftmeta.CreateTopicRequest{Name: "t", ID: raftmeta.TopicID{1}, Partitions: 1, ReplicationFactor: factor})
	require.NoError(t, err)
	m.apply(create)
	p, ok := m.Image().Partition("t", 0)
	require.True(t, ok)
	return m, p.Shard
}

func (m metadata) apply(cmd raftmeta.Command) raftmeta.Result {
	m.t.Helper()
	r := m.ApplyCommand(m.Image().Index()+1, raftmeta.EncodeCommand(cmd))
	require.NoError(m.t, r.Err())
	return r
}

func (m metadata) fence(node base.NodeID) {
	m.t.Helper()
	m.apply(&raftmeta.FenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: node, Epoch: m.Image().Broker(node).Epoch}})
}

// A replica being built is not in sync. The replicas that it replaces are, while they are live.
func TestInSyncReplicas(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		factor        int
		stay, come    int // old and new replicas after the move
		dead          int // how many of the last old replicas are dead
		inSync, live  int
		minInSyncMost int // the largest min.insync.replicas that admits appends
	}{
		{"stable", 3, 3, 0, 0, 3, 3, 9},
		{"a dead replica", 3, 3, 0, 1, 2, 2, 2},
		{"one is replaced", 3, 2, 1, 0, 2, 3, 9},
		{"a dead replica is replaced", 3, 2, 1, 1, 2, 2, 2},
		{"all are replaced", 3, 0, 3, 0, 0, 3, 9},
		{"replicas are added", 1, 1, 2, 0, 1, 1, 9},
		{"replicas are removed", 3, 1, 0, 2, 1, 1, 9},
	} {
		m, shard := newMetadata(t, 6, tt.factor)
		old := m.Image().Shard(shard).Voters()
		to := slices.Clone(old[:tt.stay])
		for id := base.NodeID(1); len(to) < tt.stay+tt.come; id++ {
			if !slices.Contains(old, id) {
				to = append(to, id)
			}
		}
		if !slices.Equal(old, to) {
			m.apply(&raftmeta.MoveShard{Shard: shard, Version: m.Image().Shard(shard).Version, Voters: to})
		}
		for _, node := range old[tt.factor-tt.dead:] {
			m.fence(node)
		}
		s := m.Image().Shard(shard)
		require.Len(t, (&Node{machine: m.Machine}).placement(m.Image(), shard).InSync, tt.inSync, tt.name)
		require.Equal(t, tt.live, liveReplicas(m.Image(), s, func(raftmeta.NodeID) bool { return false }), tt.name)
		for n := 1; n < 10; n++ {
			require.Equal(t, n <= tt.minInSyncMost, enoughInSync(s, tt.live, n), "%s: min.insync.replicas %d", tt.name, n)
		}
	}
}

func TestSyncTracker(t *testing.T) {
	t.Parallel()
	m, shard := newMetadata(t, 3, 3)
	now := time.Unix(1000, 0)
	var tracker syncTracker
	elect := func() {
		tracker = syncTracker{lagMax: 9 * time.Second, lagging: tracker.lagging, nodes: make(map[base.NodeID]nodeProgress)}
	}
	report := func(node base.NodeID, applied appliedIndexes) (lags bool) {
		return tracker.observe(m.Image(), node, applied, func(base.ShardID) base.NodeID { return 1 }, now).has(2, shard)
	}
	beat := func(leader, follower base.RaftIndex) (lags bool) {
		now = now.Add(4 * time.Second)
		report(1, appliedIndexes{shard: leader})
		return report(2, appliedIndexes{shard: follower})
	}
	elect()
	for i := range base.RaftIndex(5) {
		require.False(t, beat(100*i+100, 100*i+50), "slightly behind a busy leader")
	}
	require.False(t, beat(600, 460))
	require.True(t, beat(700, 470), "lacks what the leader had 12 s ago")
	require.True(t, beat(800, 600), "catching up")
	require.False(t, beat(900, 850))

	m.fence(2)
	require.True(t, report(1, appliedIndexes{shard: 1000}), "fenced")
	require.True(t, beat(1000, 900), "has just returned")
	m.apply(&raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: 2, Epoch: m.Image().Broker(2).Epoch}})
	elect()
	require.True(t, report(2, appliedIndexes{shard: 910}), "the leader has not reported to the new controller")
	require.True(t, beat(1000, 920))
	require.False(t, beat(1000, 1000))

	for _, old := range []base.NodeID{1, 2} {
		for range 5 {
			beat(2000, 1000)
		}
		require.True(t, beat(2000, 1000))
		report(old, nil)
		if old == 1 {
			report(2, appliedIndexes{shard: 1000})
		}
		require.False(t, tracker.lagging.has(2, shard), "node %d runs an earlier version", old)
	}
}

// A follower that makes no progress falls out of sync, however often its shard is without a leader.
func TestSyncTrackerKeepsLagAcrossElection(t *testing.T) {
	t.Parallel()
	m, shard := newMetadata(t, 3, 3)
	tracker := syncTracker{lagMax: 9 * time.Second, nodes: make(map[base.NodeID]nodeProgress)}
	for i, leader := range []base.NodeID{1, 0, 3, 3} {
		var lagging laggingReplicas
		for _, node := range []base.NodeID{1, 3, 2} {
			applied := map[base.NodeID]base.RaftIndex{1: 200, 2: 100, 3: 200}[node]
			lagging = tracker.observe(m.Image(), node, appliedIndexes{shard: applied}, func(base.ShardID) base.NodeID { return leader }, time.Unix(1000+4*int64(i), 0))
		}
		require.Equal(t, i == 3, lagging.has(2, shard), "after %d s", 4*i)
	}
}

// A node returns and is live, but receives nothing from a shard's leader.
func TestLaggingReplicaIsOutOfSync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 3})
		controller := slices.IndexFunc(c.nodes, func(n *Node) bool { return n.metaShard().IsLeader() })
		leader, follower := (controller+1)%3, (controller+2)%3
		var led *shard
		require.Eventually(t, func() bool {
			for _, s := range c.nodes[leader].shards.all() {
				if s.raft.IsLeader() && c.nodes[leader].machine.Image().LeaderPreference(s.id)[0] == c.nodes[leader].self {
					led = s
				}
			}
			return led != nil
		}, 30*time.Second, 10*time.Millisecond)
		all := func(inSync bool) bool {
			var m engine.ClusterMetrics
			c.nodes[leader].CollectMetrics(&m)
			return (m.UnderReplicatedPartitions == 0) == inSync && !slices.ContainsFunc(c.nodes, func(n *Node) bool {
				return slices.Contains(n.placement(n.machine.Image(), led.id).InSync, int32(follower+1)) != inSync
			})
		}
		c.stop(follower)
		require.NoError(t, led.raft.Barrier(t.Context()))
		time.Sleep(3 * c.cfgs[0].HeartbeatInterval)
		c.net.Cut(fmt.Sprint("node", leader+1), fmt.Sprint("node", follower+1))
		require.NoError(t, c.open(follower))
		for range 5 {
			require.True(t, all(false))
			time.Sleep(c.cfgs[0].HeartbeatInterval)
		}
		c.net.Heal()
		require.Eventually(t, func() bool { return all(true) }, 30*time.Second, 50*time.Millisecond)
	})
}
