package raftmeta

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

// perShard counts the partitions of topics in each shard.
func perShard(topics ...*Topic) map[ShardID]int {
	counts := make(map[ShardID]int)
	for _, t := range topics {
		for _, p := range t.Partitions {
			counts[p.Shard]++
		}
	}
	return counts
}

func TestShardCountFollowsNodes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		nodes, setting int
		fixed          bool
		want           int
	}{{1, 12, false, 12}, {3, 12, false, 12}, {4, 12, false, 16}, {30, 12, false, 120}, {30, 12, true, 12}, {30, 5, false, 5}, {3, 48, false, 48}} {
		c := newCluster(t, tt.nodes)
		c.must(&SetClusterSetting{SettingShardsPerFactor, uint64(tt.setting)})
		c.fixedShards = tt.fixed
		if got := len(perShard(c.create("t", 200, min(3, tt.nodes), nil))); got != tt.want {
			t.Errorf("%+v: %d shards", tt, got)
		}
		if replicas, leaders := c.spreadOf(); replicas > 1 || leaders > 1 {
			t.Errorf("%+v: uneven by %d replicas and %d leaders", tt, replicas, leaders)
		}
	}
}

func TestPartitionsGoWhereThereIsSpace(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 3)
	sizes := equalSizes(12, 10*gib)
	sizes[0], sizes[5] = 200*gib, 5*gib
	old := s.topic("old", 1, nil, sizes...)
	heavy, light := old.Partitions[0].Shard, old.Partitions[5].Shard
	s.survey(0)
	var singles []*Topic
	for i := range 11 {
		singles = append(singles, s.topic(fmt.Sprint("single", i), 1, nil, 0))
	}
	if counts := perShard(singles...); singles[0].Partitions[0].Shard != light || len(counts) != 11 || counts[heavy] > 0 {
		t.Errorf("topics that are still empty: %v, with heavy shard %d and light shard %d", counts, heavy, light)
	}
	if counts := perShard(s.topic("wide", 1, nil, make([]int64, 22)...)); counts[heavy] > 0 || slices.Max(slices.Collect(maps.Values(counts))) != 2 {
		t.Errorf("a wide topic: %v, with heavy shard %d", counts, heavy)
	}

	const full = 2
	s.capacity[full] = s.nodeBytes()[full]
	s.join(4, "")
	s.survey(0)
	first := s.img().NextShard()
	for id := range perShard(s.topic("late", 1, nil, make([]int64, 16)...)) {
		if on := s.img().Shard(id).Preferred[0]; on == full || id == first && on != 4 {
			t.Errorf("shard %d is on node %d", id, on)
		}
	}
}
