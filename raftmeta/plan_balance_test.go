package raftmeta

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/test/testenv"
)

// shardOn creates a topic with a dedicated shard on the given nodes.
func (s *simulation) shardOn(bytes int64, nodes ...NodeID) ShardID {
	id, partition := s.img().NextShard(), s.img().NextPartition()
	s.run(&CreateTopic{Name: fmt.Sprint("s", id), ID: TopicID{0xff, byte(id)}, Factor: len(nodes), FirstShard: id,
		NewShards: []NewShard{{Dedicated: true, Nodes: nodes}}, Shards: []ShardID{id}})
	s.bytes[partition] = bytes
	return id
}

func equalSizes(n int, bytes int64) []int64 { return slices.Repeat([]int64{bytes}, n) }

// TestBalanceSeparatesLargeShards has equal replica counts, and no gap that a large shard fits into.
func TestBalanceSeparatesLargeShards(t *testing.T) {
	t.Parallel()
	for name, others := range map[string][]int64{"small": equalSizes(10, 10*gib), "medium": {45 * gib, 45 * gib}} {
		s := newSimulation(t, 3)
		a, b := s.shardOn(70*gib, 1), s.shardOn(70*gib, 1)
		for _, bytes := range others {
			s.shardOn(bytes, 2)
			s.shardOn(bytes, 3)
		}
		s.settle(0)
		if ratio, _ := overMean(s.nodeBytes(), 3); ratio > 1.1 || s.img().Shard(a).Preferred[0] == s.img().Shard(b).Preferred[0] {
			t.Errorf("beside %s shards: %v", name, s.nodeBytes())
		}
	}
}

// TestBalanceIgnoresCyclesAndNoise lets each shard swing between a fifth of its size and all of it, in
// its own daily phase.
func TestBalanceIgnoresCyclesAndNoise(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(testenv.Seed(), 0))
	s := newSimulation(t, 6)
	topic := s.topic("t", 3, nil, make([]int64, 24)...)
	var full, phase []float64
	for range topic.Partitions {
		full, phase = append(full, gib*math.Exp(rng.NormFloat64())), append(phase, 2*math.Pi*rng.Float64())
	}
	for hour := 0; hour < 10*24; hour += 2 {
		for i, p := range topic.Partitions {
			s.bytes[p.ID] = int64(full[i] * (0.6 + 0.4*math.Sin(phase[i]+2*math.Pi*float64(hour)/24)) * (1 + 0.02*rng.Float64()))
		}
		if hour == 2*24 {
			s.moved = 0
		}
		s.settle(2 * time.Hour)
	}
	// Noise may tip a move that was all but due.
	if _, mean := overMean(s.nodeBytes(), 6); float64(s.moved) > mean/2 {
		t.Errorf("copied %d bytes in eight days, with %.0f per node", s.moved, mean)
	}
}

func TestBalanceFollowsLastingShrinkage(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 2)
	for range 6 {
		s.shardOn(10*gib, 1)
		s.shardOn(10*gib, 2)
	}
	s.settle(0)
	for id := range s.bytes {
		if id%2 == 1 {
			s.bytes[id] = gib
		}
	}
	if moved := s.settle(sizePeriod); moved != 0 {
		t.Errorf("copied %d bytes on the first day", moved)
	}
	s.settle(sizePeriod)
	if ratio, _ := overMean(s.nodeBytes(), 2); ratio > 1.25 {
		t.Errorf("after two days: %v", s.nodeBytes())
	}
}

func TestBalanceRespectsDisks(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 4)
	s.topic("t", 2, nil, equalSizes(16, 10*gib)...)
	s.join(5, "")
	s.capacity[5] = 50 * gib
	if s.settle(0); s.nodeBytes()[5] != 30*gib {
		t.Errorf("a small disk of 50 GiB: %v", s.nodeBytes())
	}
	had := s.nodeBytes()[1]
	s.capacity[1] = had + had/4
	if moved := s.settle(0); moved != 0 {
		t.Errorf("copied %d bytes off a disk that is 80%% full", moved)
	}
	s.capacity[1] = had // another program takes the rest
	s.settle(capacityPeriod)
	s.settle(capacityPeriod)
	if now := s.nodeBytes(); float64(now[1]) > fillShed*float64(had) || now[5] != 30*gib {
		t.Errorf("a full disk of %d: %v", had, now)
	}
	s.run(&DrainBroker{Node: 2})
	if s.settle(0); s.nodeBytes()[2] != 0 || s.nodeBytes()[5] > 40*gib {
		t.Errorf("after a drain: %v", s.nodeBytes())
	}
}

func TestBalanceCompensatesAReassignment(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 3)
	id := s.shardOn(12*gib, 1) // moving it back would restore the balance in one step
	for node, sizes := range [][]int64{append(equalSizes(6, 5*gib), equalSizes(3, 6*gib)...), equalSizes(10, 6*gib), equalSizes(10, 6*gib)} {
		for _, bytes := range sizes {
			s.shardOn(bytes, NodeID(node+1))
		}
	}
	s.settle(0)
	s.run(s.img().Shard(id).to([]NodeID{2}))
	if commands, err := PlanUpkeep(s.img(), 4, nil); err != nil || len(commands) > 0 {
		t.Errorf("during the reassignment: %v, %v", commands, err)
	}
	s.complete(id)
	if slices.ContainsFunc(PlanBalance(s.img()), func(m *MoveShard) bool { return m.Shard == id }) {
		t.Error("a reassignment that completed since the last survey is reversed")
	}
	s.settle(time.Minute)
	if ratio, _ := overMean(s.nodeBytes(), 3); ratio != 1 || s.img().Shard(id).Preferred[0] != 2 {
		t.Errorf("shard is on %v; bytes %v", s.img().Shard(id).Preferred, s.nodeBytes())
	}
}

func TestBalanceWaitsForUnknownSizes(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 3)
	s.topic("t", 3, nil, equalSizes(12, gib)...)
	s.survey(0)
	s.join(4, "")
	if moves := PlanBalance(s.img()); len(moves) > 0 {
		t.Errorf("moves to a node that has not reported: %+v", moves[0])
	}
	s.survey(0)
	if len(PlanBalance(s.img())) == 0 {
		t.Error("no moves to a node that has reported")
	}
	id := s.shardOn(0, 1)
	if moves := PlanBalance(s.img()); len(moves) > 0 {
		t.Errorf("moves beside a shard of unknown size: %+v", moves[0])
	}
	if got := newLoad(s.img()).sizeOf(s.img().Shard(id)).bytes; got != gib {
		t.Errorf("a shard of unknown size counts as %d bytes, not as the mean", got)
	}
}

// TestBalanceEnds checks that planning ends for any sizes, disks and racks, and overfills no disk.
func TestBalanceEnds(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(2, 7).Draw(t, "nodes")
		racks := []string{"a", "b", "c"}[:rapid.IntRange(0, 3).Draw(t, "racks")]
		s := newSimulation(t, nodes, racks...)
		node := rapid.Map(rapid.IntRange(1, nodes), func(n int) NodeID { return NodeID(n) })
		for range rapid.IntRange(1, 16).Draw(t, "shards") {
			s.shardOn(rapid.Int64Range(0, 100).Draw(t, "size")*gib, rapid.SliceOfNDistinct(node, 1, min(3, nodes), rapid.ID[NodeID]).Draw(t, "on")...)
		}
		before := s.nodeBytes()
		for _, n := range rapid.SliceOf(node).Draw(t, "limited") {
			s.capacity[n] = before[n] + rapid.Int64Range(0, 200).Draw(t, "free")*gib
		}
		s.settle(0)
		for n, bytes := range s.nodeBytes() {
			if capacity, ok := s.capacity[n]; ok && bytes > before[n] && float64(bytes) > 0.9*float64(capacity) {
				t.Fatalf("node %d went from %d to %d of %d bytes", n, before[n], bytes, capacity)
			}
		}
	})
}
