package raftmeta

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// upkeep alternates between proposing maintenance commands and advancing moves, until nothing is
// left to do.
func (g *groups) upkeep(movesMax int) {
	c := g.c
	for round := 0; ; round++ {
		if round > 2000 {
			c.t.Fatalf("there is no end to it")
		}
		commands, err := PlanUpkeep(c.img(), movesMax, slices.Sorted(maps.Keys(g.dead)))
		if err != nil && !g.losing {
			c.t.Fatalf("%v", err)
		}
		g.planErr = err
		for _, cmd := range commands {
			if m, ok := cmd.(*MoveShard); ok && !g.hasQuorum(c.img().Shard(m.Shard), g.group(c.img().Shard(m.Shard))) {
				c.t.Fatalf("shard %d is to move without a majority: %+v", m.Shard, c.img().Shard(m.Shard))
			}
		}
		propose(c, commands)
		moving, progress := 0, len(commands) > 0
		for s := range c.img().Shards() {
			if s.Moving() && s.Kind != ShardMetadata {
				moving++
			}
			progress = g.step(s.ID) || progress
		}
		if movesMax > 0 && moving > movesMax && !g.losing { // more moves may resume when a node returns
			c.t.Fatalf("%d shards move at a time, and not %d at most", moving, movesMax)
		}
		if !progress {
			return
		}
	}
}

// TestUpkeep triggers several events at once, and checks that PlanUpkeep alone makes the cluster
// converge.
func TestUpkeep(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(5, 8).Draw(t, "nodes")
		c := newCluster(t, nodes)
		g := newGroups(c)
		movesMax := rapid.IntRange(0, 3).Draw(t, "moves")
		g.upkeep(movesMax)
		for i := range rapid.IntRange(1, 3).Draw(t, "topics") {
			c.create(fmt.Sprint("t", i), rapid.IntRange(1, 15).Draw(t, "partitions"), rapid.IntRange(2, 3).Draw(t, "factor"), nil)
		}
		g.upkeep(movesMax)
		var gone []NodeID
		for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(1, nodes), 0, nodes-3, rapid.ID[int]).Draw(t, "drained") {
			c.must(&DrainBroker{Node: NodeID(n)})
			gone = append(gone, NodeID(n))
		}
		for n := range rapid.IntRange(0, 3).Draw(t, "joined") {
			c.join(NodeID(nodes+1+n), "")
		}
		wiped := NodeID(rapid.IntRange(1, nodes).Draw(t, "wiped"))
		if g.kill(wiped) {
			delete(g.dead, wiped)
			c.must(&FenceBroker{BrokerEpoch{wiped, c.img().Broker(wiped).Epoch}})
			r := c.must(register(wiped, "", 2, 2))
			c.must(&UnfenceBroker{BrokerEpoch{wiped, r.Epoch}})
		}
		g.upkeep(movesMax)
		for _, n := range gone {
			c.must(&RemoveBroker{n})
		}
		g.upkeep(movesMax)
		if replicas, _ := c.spreadOf(); replicas > 1 {
			t.Fatalf("uneven by %d replicas", replicas)
		}
		for s := range c.img().Shards() {
			if s.Moving() || s.Lost() || slices.ContainsFunc(s.Replicas, func(r Replica) bool { return slices.Contains(gone, r.Node) }) {
				t.Fatalf("shard %+v, without %v", s, gone)
			}
		}
		for b := range c.img().Brokers() {
			if _, ok := c.img().Shard(MetadataShard).On(b.ID); !ok {
				t.Fatalf("node %d has no replica of the metadata", b.ID)
			}
		}
	})
}

// membershipDiverged reports whether a shard's Raft group has more or fewer voters than the image
// records. The image may then be wrong about its quorum.
func (g *groups) membershipDiverged(id ShardID) bool {
	s := g.c.img().Shard(id)
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool {
		votes := slices.Contains(g.group(s).members.Voters, r.ID)
		return r.State == ReplicaAdding && votes || r.State == ReplicaLeaving && !votes
	})
}

// TestUpkeepWithQuorumLoss kills nodes so that some shards lose their quorum while others are
// moving. The others must still converge.
func TestUpkeepWithQuorumLoss(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(6, 8).Draw(t, "nodes")
		c := newCluster(t, nodes)
		g := newGroups(c)
		g.upkeep(0)
		for i := range rapid.IntRange(1, 4).Draw(t, "topics") {
			c.create(fmt.Sprint("t", i), rapid.IntRange(1, 15).Draw(t, "partitions"), rapid.IntRange(1, 3).Draw(t, "factor"), nil)
		}
		movesMax := rapid.IntRange(1, 3).Draw(t, "moves")
		g.upkeep(movesMax)
		g.losing = true
		some := rapid.SliceOfNDistinct(rapid.Map(rapid.IntRange(1, nodes), func(n int) NodeID { return NodeID(n) }), 3, 3, rapid.ID[NodeID]).Draw(t, "nodes")
		drained := some[rapid.IntRange(0, 2).Draw(t, "drained"):]
		if rapid.Bool().Draw(t, "drained before") {
			propose(c, []*DrainBroker{{Node: drained[0]}})
			commands, err := PlanUpkeep(c.img(), movesMax, nil)
			if err != nil {
				t.Fatal(err)
			}
			propose(c, commands)
			for s := range c.img().Shards() {
				for range rapid.IntRange(0, 8).Draw(t, "steps") {
					g.step(s.ID)
				}
				for g.membershipDiverged(s.ID) {
					g.step(s.ID)
				}
			}
		}
		down := some[0]
		g.dead[down] = true
		c.must(&FenceBroker{BrokerEpoch{down, c.img().Broker(down).Epoch}})
		if wiped := some[1]; rapid.Bool().Draw(t, "wiped") {
			c.must(&FenceBroker{BrokerEpoch{wiped, c.img().Broker(wiped).Epoch}})
			r := c.must(register(wiped, "", 2, 2))
			c.must(&UnfenceBroker{BrokerEpoch{wiped, r.Epoch}})
		}
		for _, n := range drained {
			c.must(&DrainBroker{Node: n})
		}
		check := func(may quorumState) {
			t.Helper()
			g.upkeep(movesMax)
			if errors.Is(g.planErr, NotEnoughBrokers) { // a move is waiting for the node that is down, which can be drained
				c.must(&DrainBroker{Node: down})
				drained = append(drained, down)
				g.upkeep(movesMax)
			}
			if errors.Is(g.planErr, NotEnoughBrokers) {
				t.Fatal(g.planErr)
			}
			for s := range c.img().Shards() {
				if !g.hasQuorum(s, g.group(s)) {
					if m := c.img().quorum(s); m == quorumLive || m < may {
						t.Fatalf("%d is said of the majority of %+v, group %+v", m, s, g.group(s).members)
					}
				} else if s.Moving() || s.Lost() || s.Kind != ShardMetadata && slices.ContainsFunc(s.Voters(), func(n NodeID) bool { return slices.Contains(drained, n) }) {
					t.Fatalf("shard %+v, group %+v, nodes %v drain, node %d is down", s, g.group(s).members, drained, down)
				}
			}
		}
		check(quorumDown)
		delete(g.dead, down)
		c.must(&UnfenceBroker{BrokerEpoch{down, c.img().Broker(down).Epoch}})
		check(quorumLost)
	})
}

// TestUpkeepContinuesPastStuckShard checks that one stuck shard does not block the others.
func TestUpkeepContinuesPastStuckShard(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4)
	c.create("three", 1, 3, nil)
	c.create("four", 1, 4, nil)
	c.must(&DrainBroker{Node: 1})
	commands, err := PlanUpkeep(c.img(), 0, nil)
	if !errors.Is(err, NotEnoughBrokers) {
		t.Errorf("got %v", err)
	}
	three := c.img().Topic("three").Partitions[0].Shard
	if !slices.ContainsFunc(commands, func(c Command) bool { m, ok := c.(*MoveShard); return ok && m.Shard == three }) {
		t.Errorf("shard %d does not move: %+v", three, commands)
	}
}
