package raftmeta

import (
	"slices"
	"testing"
)

// replaceVoter kills the first live voter of the metadata, and has it replaced if the plan allows.
func (g *groups) replaceVoter() NodeID {
	c := g.c
	voters := c.img().Shard(MetadataShard).Voters()
	dead := voters[slices.IndexFunc(voters, func(n NodeID) bool { return !g.dead[n] })]
	g.dead[dead] = true
	c.fence(dead)
	g.upkeep(0)
	if !slices.Equal(c.img().Shard(MetadataShard).Voters(), voters) {
		c.t.Fatalf("node %d lost its vote before it was replaced", dead)
	}
	if cmd, _, _ := PlanReplaceDead(c.img(), []NodeID{dead}); cmd != nil {
		c.must(cmd)
	}
	g.upkeep(0)
	g.finish()
	return dead
}

func TestDeadVoterIsDemoted(t *testing.T) {
	t.Parallel()
	type outcome struct{ voters, dead int }
	for nodes, after := range map[int][]outcome{ // after each death
		3: {{3, 1}},
		4: {{3, 0}, {3, 1}},
		5: {{4, 0}, {3, 0}, {3, 1}},
		6: {{5, 0}, {4, 0}, {4, 1}}, // the third leaves only half of the nodes
		7: {{5, 0}, {5, 0}, {4, 0}},
	} {
		for _, partitions := range []int{0, 4} {
			c := newCurrentCluster(t, nodes)
			g := newGroups(c)
			if partitions > 0 {
				c.create("t", partitions, 3, nil)
			}
			g.upkeep(0)
			full := len(c.img().Shard(MetadataShard).Voters())
			var dead []NodeID
			for _, want := range after {
				dead = append(dead, g.replaceVoter())
				voters := c.img().Shard(MetadataShard).Voters()
				got := outcome{len(voters), len(slices.DeleteFunc(voters, func(n NodeID) bool { return !g.dead[n] }))}
				if got != want {
					t.Fatalf("%d nodes without %v: %+v, want %+v", nodes, dead, got, want)
				}
			}
			before := c.img().Shard(MetadataShard).Voters()
			for _, n := range dead {
				delete(g.dead, n)
				c.unfence(n)
			}
			g.upkeep(0)
			if now := c.img().Shard(MetadataShard).Voters(); !slices.Equal(now, before) {
				t.Fatalf("%d nodes: voters changed from %v to %v before %v stayed up", nodes, before, now, dead)
			}
			for _, n := range dead {
				c.must(&ReplaceBroker{BrokerEpoch: BrokerEpoch{n, c.img().Broker(n).Epoch}, Cancel: true})
			}
			g.upkeep(0)
			if s := c.img().Shard(MetadataShard); len(s.Voters()) != full || len(s.Replicas) != nodes {
				t.Fatalf("%d nodes after the return of %v: %+v", nodes, dead, s)
			}
		}
	}
}

// An earlier release could not return without its metadata replica.
func TestDeadVoterOfEarlierReleaseKeepsVote(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 6)
	for b := range c.img().Brokers() {
		r := register(b.ID, "", 1, 1)
		r.MaxVersion = MetadataV4
		c.must(r)
	}
	c.must(&SetClusterSetting{Setting: SettingMetadataVersion, Value: uint64(MetadataV3)})
	g := newGroups(c)
	c.create("t", 12, 3, nil)
	g.upkeep(0)
	dead := g.replaceVoter()
	if s := c.img().Shard(MetadataShard); !c.img().Broker(dead).Replaced || !slices.Contains(s.Voters(), dead) {
		t.Errorf("node %d is %+v, the metadata shard %+v", dead, c.img().Broker(dead), s)
	}
}
