package raftmeta

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// newCurrentCluster is like newCluster, at the latest metadata version that this build supports.
func newCurrentCluster(t interface {
	Helper()
	Fatalf(string, ...any)
}, n int, racks ...string) *cluster {
	t.Helper()
	c := newCluster(t, n, racks...)
	for b := range c.img().Brokers() {
		c.must(registerCurrent(b.ID, b.Rack, 1))
	}
	raise, err := PlanVersion(c.img(), MetadataVersionMax)
	if err != nil {
		t.Fatalf("%v", err)
	}
	c.must(raise)
	return c
}

func registerCurrent(node NodeID, rack string, life byte) *RegisterBroker {
	r := register(node, rack, life, 1)
	r.MaxVersion = MetadataVersionMax
	return r
}

func (c *cluster) fence(node NodeID) {
	c.t.Helper()
	c.must(&FenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
}

func (c *cluster) unfence(node NodeID) {
	c.t.Helper()
	c.must(&UnfenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
}

// corruptReplica corrupts a shard's replica on a node, and has the node report it.
func (g *groups) corruptReplica(id ShardID, node NodeID) Result {
	r, ok := g.c.img().Shard(id).On(node)
	if !ok {
		return Result{}
	}
	g.corrupt[id] = append(g.corrupt[id], r.ID)
	return g.c.apply(&LoseReplica{Shard: id, Replica: r.ID})
}

// TestCorruptReplicasAreReplaced corrupts replicas on two nodes at random times, including replicas
// of the same shard and while a node is down. Each shard must always have an intact replica, and
// all replicas must be intact at the end.
func TestCorruptReplicasAreReplaced(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(3, 6).Draw(t, "nodes")
		c := newCurrentCluster(t, nodes)
		g := newGroups(c)
		g.corrupt = make(map[ShardID][]ReplicaID)
		for i := range rapid.IntRange(1, 3).Draw(t, "topics") {
			c.create(fmt.Sprint("t", i), rapid.IntRange(1, 8).Draw(t, "partitions"), 3, nil)
		}
		movesMax := rapid.IntRange(1, 4).Draw(t, "moves")
		g.upkeep(movesMax)
		var shards []ShardID
		for s := range c.img().Shards() {
			if s.Kind != ShardMetadata {
				shards = append(shards, s.ID)
			}
		}
		two := rapid.SliceOfNDistinct(rapid.IntRange(1, nodes), 2, 2, rapid.ID[int]).Draw(t, "damaged nodes")
		away := NodeID(rapid.IntRange(0, nodes).Draw(t, "away"))
		if away > 0 {
			g.dead[away] = true
			c.fence(away)
		}
		type damage struct {
			shard ShardID
			node  NodeID
		}
		var refused []damage
		for range rapid.IntRange(1, 8).Draw(t, "damages") {
			d := damage{rapid.SampledFrom(shards).Draw(t, "shard"), NodeID(rapid.SampledFrom(two).Draw(t, "node"))}
			s := c.img().Shard(d.shard)
			if r, ok := s.On(d.node); !ok || d.node == away || slices.Contains(g.corrupt[d.shard], r.ID) {
				continue
			}
			// Data that is corrupt on every replica is lost and cannot be repaired.
			if slices.ContainsFunc(s.Replicas, func(r Replica) bool {
				return r.Node != d.node && (r.State == ReplicaVoter || r.State == ReplicaRemoving) && slices.Contains(g.group(s).members.Voters, r.ID) && !slices.Contains(g.corrupt[d.shard], r.ID)
			}) {
				if r := g.corruptReplica(d.shard, d.node); r.Code == Unrecoverable {
					refused = append(refused, d)
				} else if r.Code != OK {
					t.Fatal(r.Err())
				}
			}
			for range rapid.IntRange(0, 12).Draw(t, "steps") {
				g.step(d.shard)
			}
		}
		if away > 0 {
			delete(g.dead, away)
			c.unfence(away)
		}
		for _, d := range refused { // the node reports the corruption again
			if r, ok := c.img().Shard(d.shard).On(d.node); ok && slices.Contains(g.corrupt[d.shard], r.ID) {
				c.must(&LoseReplica{Shard: d.shard, Replica: r.ID})
			}
		}
		g.upkeep(movesMax)
		for s := range c.img().Shards() {
			for _, v := range g.group(s).members.Voters {
				if s.Moving() || s.Damaged() || slices.Contains(g.corrupt[s.ID], v) {
					t.Fatalf("shard %+v, group %+v, damaged %v", s, g.group(s).members, g.corrupt[s.ID])
				}
			}
		}
	})
}

func TestLoseReplicaRejections(t *testing.T) {
	t.Parallel()
	old := newCluster(t, 3)
	if r := old.apply(&LoseReplica{Shard: MetadataShard, Replica: 1}); r.Code != Unsupported {
		t.Errorf("a cluster that may have old nodes takes it: %v", r.Err())
	}
	c := newCurrentCluster(t, 3)
	one, three := c.create("one", 1, 1, nil).Partitions[0].Shard, c.create("three", 1, 3, nil).Partitions[0].Shard
	refused := func(shard ShardID, code Code, text string) {
		t.Helper()
		if r := c.apply(&LoseReplica{Shard: shard, Replica: 1}); r.Code != code || !strings.Contains(r.Message, text) {
			t.Errorf("shard %d: %v, want %v with %q", shard, r.Err(), code, text)
		}
	}
	refused(MetadataShard, InvalidRequest, "is the metadata shard")
	refused(99, UnknownShard, "99")
	refused(one, Unrecoverable, "no other replica")
	other := c.img().Shard(three).Replicas[2].Node
	c.fence(other)
	refused(three, Unrecoverable, fmt.Sprintf("start the nodes that are down (%d)", other))
	c.unfence(other)
	c.must(&LoseReplica{Shard: three, Replica: 1})
	version := c.img().Shard(three).Version
	c.must(&LoseReplica{Shard: three, Replica: 1})
	c.must(&LoseReplica{Shard: three, Replica: 77}) // already removed
	if s := c.img().Shard(three); s.Version != version || s.Replicas[0].State != ReplicaDamaged {
		t.Errorf("told again: %+v", s)
	}
	if order := c.img().LeaderPreference(three); len(order) != 3 || order[2] != c.img().Shard(three).Replicas[0].Node {
		t.Errorf("the damaged one leads before others: %v", order)
	}
}

// TestReplaceDead rebuilds a dead node's replicas on other nodes. The node may return at any time,
// which ends the rebuild.
func TestReplaceDead(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(4, 7).Draw(t, "nodes")
		c := newCurrentCluster(t, nodes)
		g := newGroups(c)
		for i := range rapid.IntRange(1, 3).Draw(t, "topics") {
			c.create(fmt.Sprint("t", i), rapid.IntRange(1, 12).Draw(t, "partitions"), rapid.IntRange(2, 3).Draw(t, "factor"), nil)
		}
		movesMax := rapid.IntRange(1, 3).Draw(t, "moves")
		g.upkeep(movesMax)
		dead := NodeID(rapid.IntRange(1, nodes).Draw(t, "dead"))
		if !g.kill(dead) { // a shard with two replicas needs the node
			return
		}
		c.fence(dead)
		g.upkeep(movesMax)
		if !c.img().hasData(dead) {
			return
		}
		cmd, moves, err := PlanReplaceDead(c.img(), []NodeID{dead})
		if cmd == nil || len(moves) == 0 || err != nil {
			t.Fatalf("node %d is not replaced: %v, %v", dead, moves, err)
		}
		c.must(cmd)
		if again, _, err := PlanReplaceDead(c.img(), []NodeID{dead}); again != nil || err != nil {
			t.Fatalf("it is replaced again: %v, %v", again, err)
		}
		if rapid.Bool().Draw(t, "returns amid") {
			commands, err := PlanUpkeep(c.img(), movesMax, []NodeID{dead})
			if err != nil {
				t.Fatal(err)
			}
			propose(c, commands)
			for s := range c.img().Shards() {
				for range rapid.IntRange(0, 10).Draw(t, "steps") {
					g.step(s.ID)
				}
			}
		} else {
			g.upkeep(movesMax)
			for s := range c.img().Shards() {
				if s.Kind != ShardMetadata && (s.Moving() || slices.Contains(s.Voters(), dead)) {
					t.Fatalf("shard %+v is not off node %d", s, dead)
				}
			}
			if b := c.img().Broker(dead); b.Removed || !b.Replaced {
				t.Fatalf("%+v", b)
			}
		}
		delete(g.dead, dead)
		if rapid.Bool().Draw(t, "restarted") {
			c.must(registerCurrent(dead, "", 2))
		}
		c.unfence(dead)
		before := c.replicas()[dead]
		g.upkeep(movesMax)
		if now := c.replicas()[dead]; now < before {
			t.Fatalf("node %d, which is back, had %d replicas and has %d", dead, before, now)
		}
		g.finish()
		c.must(&ReplaceBroker{BrokerEpoch: BrokerEpoch{dead, c.img().Broker(dead).Epoch}, Cancel: true})
		g.upkeep(movesMax)
		if replicas, _ := c.spreadOf(); replicas > 1 {
			t.Fatalf("uneven by %d replicas with node %d, which is back", replicas, dead)
		}
		g.finish()
	})
}

// TestReturnKeepsReplicas checks that nothing is copied when a node returns immediately.
func TestReturnKeepsReplicas(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t, 4)
	g := newGroups(c)
	c.create("t", 12, 3, nil)
	g.upkeep(0)
	before := make(map[ShardID][]Replica)
	for s := range c.img().Shards() {
		before[s.ID] = s.Replicas
	}
	g.kill(4)
	c.fence(4)
	cmd, _, err := PlanReplaceDead(c.img(), []NodeID{4})
	if err != nil {
		t.Fatal(err)
	}
	c.must(cmd)
	commands, err := PlanUpkeep(c.img(), 0, []NodeID{4})
	if err != nil || len(commands) == 0 {
		t.Fatal(commands, err)
	}
	propose(c, commands)
	delete(g.dead, 4)
	c.unfence(4)
	g.upkeep(0)
	for s := range c.img().Shards() {
		if !slices.Equal(s.Replicas, before[s.ID]) {
			t.Errorf("shard %d had %v and has %v", s.ID, before[s.ID], s.Replicas)
		}
	}
}

func TestReplaceDeadSkipsMassOutage(t *testing.T) {
	t.Parallel()
	refused := func(c *cluster, code Code, text string, dead ...NodeID) {
		t.Helper()
		for _, n := range dead {
			c.fence(n)
		}
		if cmd, moves, err := PlanReplaceDead(c.img(), dead); cmd != nil || len(moves) > 0 || !errors.Is(err, code) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, %v, %v, want %q", cmd, moves, err, text)
		}
	}
	with := func(nodes int, racks ...string) *cluster {
		c := newCurrentCluster(t, nodes, racks...)
		c.create("t", 6, 3, nil)
		return c
	}
	refused(with(3), NotEnoughBrokers, "not enough active brokers for replication factor 3", 3)
	refused(with(6), Unrecoverable, "only 3 of 6 nodes alive", 4, 5, 6)
	refused(with(6, "a", "b", "c"), Unrecoverable, `all 2 nodes of rack "c" are down`, 3, 6)
	c := with(6, "a", "b", "c")
	c.fence(3)
	cmd, _, err := PlanReplaceDead(c.img(), []NodeID{3})
	if cmd == nil || err != nil {
		t.Fatal(cmd, err)
	}
	c.must(cmd)
	c.fence(6) // the rack was in the middle of failing
	commands, err := PlanUpkeep(c.img(), 0, nil)
	if !errors.Is(err, Unrecoverable) || slices.ContainsFunc(commands, func(c Command) bool { m, ok := c.(*MoveShard); return ok && m.Shard != MetadataShard }) {
		t.Errorf("replicas are rebuilt without rack c: %v, %v", commands, err)
	}
	c.unfence(3)
	c.must(&ReplaceBroker{BrokerEpoch: cmd.BrokerEpoch, Cancel: true})
	if r := c.apply(cmd); r.Code != Stale {
		t.Errorf("a node that is back is replaced: %v", r.Err())
	}
}

// TestFlappingNode has a node go up and down for eight hours, with periods of various lengths. Its
// replicas must be copied at most once, and not at all if its outages are short.
func TestFlappingNode(t *testing.T) {
	t.Parallel()
	const after, steady, step = 30 * time.Minute, 5 * time.Minute, 10 * time.Second
	for _, tt := range []struct {
		up, down time.Duration
		copies   int
	}{
		{time.Minute, 25 * time.Minute, 0},
		{time.Minute, time.Minute, 0},
		{4 * time.Minute, 40 * time.Minute, 9},
	} {
		c := newCurrentCluster(t, 4)
		g := newGroups(c)
		c.create("t", 12, 3, nil) // 9 replicas on each node
		g.upkeep(0)
		count := func() (made int) {
			for s := range c.img().Shards() {
				if s.Kind != ShardMetadata {
					made += int(s.NextReplica)
				}
			}
			return made
		}
		before := count()
		now := time.UnixMilli(0)
		l := NewLiveness(0, now)
		for ; now.Before(time.UnixMilli(0).Add(8 * time.Hour)); now = now.Add(step) {
			alive := now.Sub(time.UnixMilli(0))%(tt.up+tt.down) < tt.up
			for n := NodeID(1); n <= 4; n++ {
				if n != 4 || alive {
					l.Heartbeat(n, c.img().Broker(n).Incarnation, true, now)
				}
			}
			delete(g.dead, 4)
			if !alive {
				g.dead[4] = true
			}
			fences, _ := l.Decide(c.img(), now)
			propose(c, fences)
			propose(c, l.Back(c.img(), steady, now))
			cmd, _, err := PlanReplaceDead(c.img(), l.Dead(c.img(), after, now))
			if err != nil {
				t.Fatal(err)
			}
			if cmd != nil {
				c.must(cmd)
			}
			if len(fences) > 0 || cmd != nil {
				g.upkeep(0)
			}
		}
		if n := count() - before; n != tt.copies {
			t.Errorf("up for %v, down for %v: %d replicas were copied, want %d", tt.up, tt.down, n, tt.copies)
		}
	}
}
