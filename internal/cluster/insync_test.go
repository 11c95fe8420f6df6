package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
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
