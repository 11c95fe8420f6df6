package raftmeta

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/placement"
)

func (c *cluster) createPlaced(name string, partitions int, policy placement.Policy, configs map[string]string) *Topic {
	c.t.Helper()
	req := CreateTopicRequest{Name: name, Partitions: partitions, ReplicationFactor: 3, Configs: configs, Placement: policy}
	copy(req.ID[:], name)
	cmd, err := PlanCreateTopic(c.img(), req)
	if err != nil {
		c.t.Fatalf("create %s: %v", name, err)
	}
	c.must(cmd)
	return c.img().Topic(name)
}

func shardsOf(t *Topic) (all []ShardID) {
	for _, p := range t.Partitions {
		all = append(all, p.Shard)
	}
	return all
}

func TestAlignedTopicsShareShards(t *testing.T) {
	c := newCluster(t, 3)
	first := c.createPlaced("first", 1, placement.Aligned, nil)
	require.Empty(t, first.Configs, "the policy is not stored")
	spread := shardsOf(c.create("spread", 2, 3, nil))
	require.NotContains(t, spread, first.Partitions[0].Shard)

	wide := shardsOf(c.createPlaced("wide", 30, placement.Aligned, nil))
	require.Equal(t, append(shardsOf(first), spread...), wide[:3])
	require.Equal(t, wide[:12], wide[12:24])
	require.Equal(t, wide[:2], shardsOf(c.createPlaced("grown", 2, placement.Aligned, nil)))
	add, err := PlanAddPartitions(c.img(), "grown", 30)
	require.NoError(t, err)
	c.must(add)
	require.Equal(t, wide, shardsOf(c.img().Topic("grown")))
	require.Equal(t, []ShardID{wide[0], wide[0]}, shardsOf(c.createPlaced("together", 2, placement.Together, nil)))

	own := map[string]string{ConfigDedicatedShards: "2"}
	dedicated := shardsOf(c.createPlaced("dedicated", 2, placement.Together, own))
	require.NotEqual(t, dedicated[0], dedicated[1])
	require.NotContains(t, wide, dedicated[0])
}

func TestAlignedTopicsMoveOnFromAFullShard(t *testing.T) {
	c := newCluster(t, 3)
	counts := make(map[ShardID]int)
	var last ShardID
	for n := range 400 {
		shard := c.createPlaced(fmt.Sprint("t", n), 1, placement.Aligned, nil).Partitions[0].Shard
		counts[shard]++
		last = shard
	}
	require.Len(t, counts, 3)
	for shard, n := range counts {
		require.LessOrEqual(t, n, 128+400/12, "shard %d", shard)
	}
	require.Equal(t, last, c.createPlaced("one more", 1, placement.Aligned, nil).Partitions[0].Shard, "consecutive topics stay together")
}
