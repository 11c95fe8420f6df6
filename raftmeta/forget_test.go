package raftmeta

import (
	"slices"
	"testing"
)

// Shards with a replica on the two survivors of five nodes recover and regain their replicas. The
// other shards stay lost until their topics are deleted.
func TestForget(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3}})
	for node := range NodeID(5) {
		c.joinCurrent(node + 1)
	}
	g := newGroups(c)
	g.upkeep(0)
	c.create("t", 24, 0, nil)
	c.create("once", 12, 1, nil)
	lost := []NodeID{1, 2, 3}
	forget := &Forget{Nodes: lost, NextShard: 1000, NextPartition: 2000, NextProducerID: 3000}
	gone := make(map[ShardID]bool)
	for s := range c.img().Shards() {
		i := slices.IndexFunc(s.Replicas, func(r Replica) bool { return !slices.Contains(lost, r.Node) })
		if i < 0 {
			gone[s.ID] = true
			continue
		}
		r := s.Replicas[i]
		forget.Kept = append(forget.Kept, KeptReplica{Shard: s.ID, Replica: r.ID, NextReplica: 50})
		g.of[s.ID] = &group{members: Membership{Voters: []ReplicaID{r.ID}}, removed: make(map[ReplicaID]bool), node: map[ReplicaID]NodeID{r.ID: r.Node}}
	}
	if len(gone) == 0 || len(gone) == 12 {
		t.Fatalf("%d shards are lost", len(gone))
	}
	for _, bad := range []*Forget{{}, {Nodes: []NodeID{1, 1}}, {Nodes: lost}, {Nodes: lost, Kept: []KeptReplica{{MetadataShard, 1, 2}}}} {
		if r := c.apply(bad); r.Code != InvalidRequest {
			t.Errorf("%+v: %v", bad, r.Err())
		}
	}
	c.must(forget)
	before := c.img()
	c.must(forget) // repeating the command is a no-op
	img := c.img()
	if before.Shard(MetadataShard) != img.Shard(MetadataShard) || img.NextShard() != 1000 || img.NextPartition() != 2000 || img.NextProducerID() != 3000 {
		t.Errorf("next shard %d, partition %d, producer %d", img.NextShard(), img.NextPartition(), img.NextProducerID())
	}
	if r := c.apply(register(2, "", 2, 2)); r.Code != NodeRemoved && r.Code != UnsupportedVersion {
		t.Errorf("a lost node is taken again: %v", r.Err())
	}
	c.joinCurrent(6)
	g.losing = true
	g.upkeep(0)
	if f := c.img().Settings().DefaultReplicationFactor; f != 3 {
		t.Errorf("the default replication factor is %d", f)
	}
	for s := range c.img().Shards() {
		if !gone[s.ID] && (s.Moving() || len(s.Replicas) != 3) {
			t.Errorf("shard %d has not grown: %+v", s.ID, s)
		}
	}
	c.must(&DeleteTopic{ID: c.img().Topic("t").ID})
	for _, p := range c.create("again", 9, 0, nil).Partitions {
		if gone[p.Shard] {
			t.Errorf("a new partition is in shard %d, which is lost", p.Shard)
		}
	}
}
