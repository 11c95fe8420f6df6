package raftmeta

import (
	"slices"
	"testing"
)

// lose kills nodes permanently, and returns their registrations.
func (g *groups) lose(nodes ...NodeID) (lost []BrokerEpoch) {
	for _, n := range nodes {
		g.dead[n] = true
		e := BrokerEpoch{n, g.c.img().Broker(n).Epoch}
		lost = append(lost, e)
		g.c.must(&FenceBroker{e})
	}
	return lost
}

// keep recovers the shards whose sole surviving replica is on node, and returns them.
func (g *groups) keep(node NodeID, lost []BrokerEpoch) (kept []ShardID) {
	g.c.t.Helper()
	var last []KeptReplica
	for s := range g.c.img().ShardsOn(node) {
		if left, stands := g.c.img().Remaining(s, nodesOf(lost)); s.Kind != ShardMetadata && stands && len(left) == 1 && left[0].Node == node {
			last = append(last, KeptReplica{s.ID, left[0].ID, 50})
		}
	}
	cmd, err := PlanKeepReplicas(g.c.img(), lost, last)
	if err != nil {
		g.c.t.Fatalf("node %d: %v", node, err)
	}
	if cmd == nil {
		return nil
	}
	g.c.must(cmd)
	for _, k := range last {
		if !g.c.img().Shard(k.Shard).GoesOnWith(k.Replica) {
			g.c.t.Fatalf("shard %d does not go on: %+v", k.Shard, g.c.img().Shard(k.Shard))
		}
		g.of[k.Shard] = &group{members: Membership{Voters: []ReplicaID{k.Replica}}, removed: make(map[ReplicaID]bool), node: map[ReplicaID]NodeID{k.Replica: node}}
		kept = append(kept, k.Shard)
	}
	if again, err := PlanKeepReplicas(g.c.img(), lost, last); err != nil || again != nil {
		g.c.t.Fatalf("what is done is planned again: %+v, %v", again, err)
	}
	if r := g.c.apply(cmd); r.Code != Stale {
		g.c.t.Fatalf("what is done is done again: %v", r.Err())
	}
	return kept
}

// Two of five nodes are lost. Each shard with a sole survivor recovers once that node confirms it,
// and all shards return to three replicas.
func TestKeepReplicas(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3, 4, 5}})
	for node := range NodeID(5) {
		c.joinCurrent(node + 1)
	}
	g := newGroups(c)
	g.dead, g.losing = make(map[NodeID]bool), true
	g.upkeep(0)
	c.create("t", 24, 0, nil)
	c.create("once", 12, 1, nil)
	lost := g.lose(4, 5)
	gone, total := make(map[ShardID]bool), 0
	for s := range c.img().Shards() {
		if left, _ := c.img().Remaining(s, []NodeID{4, 5}); len(left) == 0 {
			gone[s.ID] = true
		}
	}
	for _, node := range []NodeID{1, 2, 3} {
		kept := g.keep(node, lost)
		if total += len(kept); len(kept) == 0 {
			t.Errorf("nothing stands still on node %d", node)
		}
		g.upkeep(0)
		for s := range c.img().Shards() {
			left, stands := c.img().Remaining(s, nil)
			if !gone[s.ID] && !stands && (s.Moving() || len(left) != len(s.Replicas) || s.Kind == ShardShared && len(left) != 3 && len(left) != 1) {
				t.Errorf("after node %d shard %d: %+v", node, s.ID, s)
			}
		}
	}
	if total < 3 {
		t.Errorf("%d shards stood still", total)
	}
	for s := range c.img().Shards() {
		if _, stands := c.img().Remaining(s, nil); stands != gone[s.ID] {
			t.Errorf("shard %d stands still: %t, %+v", s.ID, stands, s)
		}
	}
	if r := c.apply(register(4, "", 2, 1)); r.Code != NodeRemoved && r.Code != UnsupportedVersion {
		t.Errorf("a lost node is taken again: %v", r.Err())
	}
}

// KeepReplicas does not remove a node that is not lost, and does not recover a shard that has moved
// since.
func TestKeepReplicasRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3, 4, 5}})
	for node := range NodeID(5) {
		c.joinCurrent(node + 1)
	}
	c.create("t", 24, 0, nil)
	img := c.img()
	var shard *Shard
	for s := range img.Shards() {
		if left, stands := img.Remaining(s, []NodeID{4, 5}); s.Kind != ShardMetadata && stands && len(left) == 1 {
			shard = s
		}
	}
	left, _ := img.Remaining(shard, []NodeID{4, 5})
	at := func(n NodeID) BrokerEpoch { return BrokerEpoch{n, c.img().Broker(n).Epoch} }
	cmd := func(lost ...BrokerEpoch) *KeepReplicas {
		return &KeepReplicas{Lost: lost, Kept: []KeptShard{{KeptReplica{shard.ID, left[0].ID, 9}, []NodeID{left[0].Node}}}}
	}
	refused := func(want Code, k *KeepReplicas) {
		t.Helper()
		if r := c.apply(k); r.Code != want {
			t.Errorf("%+v: got %v, want %v", k, r.Err(), want)
		}
	}
	lost := []BrokerEpoch{at(4), at(5)}
	refused(InvalidRequest, cmd())
	refused(InvalidRequest, cmd(lost...)) // the nodes are alive
	c.must(&FenceBroker{at(4)})
	c.must(&FenceBroker{at(5)})
	refused(UnknownNode, cmd(BrokerEpoch{9, 1}))
	refused(InvalidRequest, cmd(at(4), at(4)))
	refused(Stale, cmd(at(4))) // the other node still has a replica
	other := cmd(lost...)
	other.Kept[0].Voters = []NodeID{slices.DeleteFunc([]NodeID{1, 2, 3}, func(n NodeID) bool { return n == left[0].Node })[0]}
	refused(InvalidRequest, other)
	other.Kept[0].Voters = []NodeID{left[0].Node, 4}
	refused(Stale, other)
	again := register(5, "", 2, 1)
	again.MaxVersion = MetadataVersionMax
	c.must(again)
	refused(StaleEpoch, cmd(lost...))
	if _, err := PlanKeepReplicas(c.img(), lost, nil); err == nil {
		t.Error("a node that has started again is given up")
	}
	c.must(cmd(at(4), at(5)))
}
