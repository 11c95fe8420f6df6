package raftmeta

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/placement"
)

func placed(policy placement.Policy) map[string]string {
	return map[string]string{placement.Config: string(policy)}
}

func shardsOf(t *Topic) (all []ShardID) {
	for _, p := range t.Partitions {
		all = append(all, p.Shard)
	}
	return all
}

func TestAlignedTopicsShareShards(t *testing.T) {
	c := newCluster(t, 3)
	first := c.create("first", 1, 3, placed(placement.Aligned))
	require.Empty(t, first.Configs, "the policy is not stored")
	spread := shardsOf(c.create("spread", 2, 3, nil))
	require.NotContains(t, spread, first.Partitions[0].Shard)

	wide := shardsOf(c.create("wide", 30, 3, placed(placement.Aligned)))
	require.Equal(t, append(shardsOf(first), spread...), wide[:3])
	require.Equal(t, wide[:12], wide[12:24])
	require.Equal(t, wide[:2], shardsOf(c.create("grown", 2, 3, placed(placement.Aligned))))
	add, err := PlanAddPartitions(c.img(), "grown", 30)
	require.NoError(t, err)
	c.must(add)
	require.Equal(t, wide, shardsOf(c.img().Topic("grown")))
	require.Equal(t, []ShardID{wide[0], wide[0]}, shardsOf(c.create("together", 2, 3, placed(placement.Together))))

	own := map[string]string{placement.Config: string(placement.Together), ConfigDedicatedShards: "2"}
	dedicated := shardsOf(c.create("dedicated", 2, 3, own))
	require.NotEqual(t, dedicated[0], dedicated[1])
	require.NotContains(t, wide, dedicated[0])
}

func TestAlignedTopicsMoveOnFromAFullShard(t *testing.T) {
	c := newCluster(t, 3)
	counts := make(map[ShardID]int)
	var last ShardID
	for n := range 400 {
		shard := c.create(fmt.Sprint("t", n), 1, 3, placed(placement.Aligned)).Partitions[0].Shard
		counts[shard]++
		last = shard
	}
	require.Len(t, counts, 3)
	for shard, n := range counts {
		require.LessOrEqual(t, n, 128+400/12, "shard %d", shard)
	}
	require.Equal(t, last, c.create("one more", 1, 3, placed(placement.Aligned)).Partitions[0].Shard, "consecutive topics stay together")
}
