package raftmeta

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

// A directory can be discarded only if every shard keeps its quorum without it.
func TestRebuildBroker(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3}})
	for node := range NodeID(3) {
		c.joinCurrent(node + 1)
	}
	c.create("t", 3, 3, nil)
	again := func(node NodeID) RegisterBroker {
		c.must(&FenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
		r := *register(node, "", 2, 2)
		r.MaxVersion = MetadataVersionMax
		return r
	}
	three := again(3)
	cmd, err := PlanRebuild(c.img(), three, []NodeID{2, 3})
	if cmd != nil || !errors.Is(err, Unrecoverable) {
		t.Errorf("two old copies of three: %v, %v", cmd, err)
	}
	for range 2 {
		if cmd, err = PlanRebuild(c.img(), three, []NodeID{3}); err != nil {
			t.Fatal(err)
		}
		c.must(cmd)
	}
	if _, ok := cmd.(*RebuildBroker); !ok || !c.img().Shard(16).Lost() {
		t.Errorf("%T does not give up the replicas", cmd)
	}
	two := again(2)
	if r := c.apply(&RebuildBroker{two}); r.Code != Unrecoverable {
		t.Errorf("the majority of all replicas may be given up: %v", r.Err())
	}
	if c.img().Broker(2).Directory == two.Directory {
		t.Error("what was refused is there")
	}
	c.must(cmd) // a retry, as after a lost response
}

func TestLoseMetadata(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3}})
	for node := range NodeID(3) {
		c.joinCurrent(node + 1)
	}
	c.create("t", 3, 1, nil)
	lose := func(node NodeID, replica ReplicaID) *LoseMetadata {
		return &LoseMetadata{Node: node, Directory: c.img().Broker(node).Directory, Replica: replica}
	}
	require.Equal(t, Unsupported, c.apply(lose(3, 3)).Code)
	c.must(&SetClusterSetting{Setting: SettingMetadataVersion, Value: uint64(MetadataV11)})
	require.Equal(t, Stale, c.apply(&LoseMetadata{Node: 3, Directory: Directory{99}, Replica: 3}).Code)
	require.Equal(t, InvalidRequest, c.apply(lose(3, 2)).Code)
	require.Equal(t, UnknownNode, c.apply(&LoseMetadata{Node: 4, Replica: 3}).Code)

	c.must(lose(3, 3))
	for s := range c.img().Shards() {
		require.Equal(t, s.ID == MetadataShard, s.Lost(), "shard %d", s.ID)
	}
	require.Equal(t, Unrecoverable, c.apply(lose(2, 2)).Code)

	moves, err := PlanReplaceLost(c.img())
	require.NoError(t, err)
	require.Len(t, moves, 1)
	c.must(moves[0])
	c.must(lose(3, 3)) // a retry, as after a lost response
	successor, _ := c.img().Shard(MetadataShard).On(3)
	require.Equal(t, Replica{Node: 3, ID: 4, State: ReplicaAdding}, successor)

	c.must(lose(3, 4))
	successor, _ = c.img().Shard(MetadataShard).On(3)
	require.Equal(t, Replica{Node: 3, ID: 5, State: ReplicaAdding}, successor)
}
