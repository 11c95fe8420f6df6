package raftmeta

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDrainDeletesOnlyEmptyShardsThatCannotMove(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		factor             int
		isDead, keepsTopic bool
		hasOldNode         bool
		wantErr            error
		wantShard          bool
	}{
		"no quorum":              {factor: 1, isDead: true},
		"too few nodes":          {factor: 3},
		"can move":               {factor: 2, wantShard: true},
		"no quorum, with data":   {factor: 1, isDead: true, keepsTopic: true, wantErr: Unrecoverable, wantShard: true},
		"too few, with data":     {factor: 3, keepsTopic: true, wantErr: NotEnoughBrokers, wantShard: true},
		"too few, with old node": {factor: 3, hasOldNode: true, wantErr: NotEnoughBrokers, wantShard: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3)
			for b := range c.img().Brokers() {
				if b.ID != 3 || !tc.hasOldNode {
					c.must(registerCurrent(b.ID, "", 1))
					c.unfence(b.ID)
				}
			}
			topic := c.create("t", 1, tc.factor, nil)
			shard := topic.Partitions[0].Shard
			node := c.img().Shard(shard).Preferred[0]
			if !tc.keepsTopic {
				c.must(&DeleteTopic{ID: topic.ID})
			}
			if tc.isDead {
				c.fence(node)
			}
			c.must(&DrainBroker{Node: node})
			for range 2 { // the first round may only raise the version
				commands, _ := PlanUpkeep(c.img(), 0, nil)
				propose(c, commands)
			}
			_, err := PlanDrain(c.img(), node)
			require.ErrorIs(t, err, tc.wantErr)
			require.Equal(t, tc.wantShard, c.img().Shard(shard) != nil)
			require.Equal(t, tc.wantShard, c.img().Settings().MetadataVersion < MetadataV11, "only a deletion raises the version")
		})
	}
}

func TestDeleteShardKeepsWhatIsInUse(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t, 3)
	for b := range c.img().Brokers() {
		c.unfence(b.ID)
	}
	topic := c.create("t", 1, 3, nil)
	deletion := &DeleteShard{Shard: topic.Partitions[0].Shard}
	require.Equal(t, Stale, c.apply(deletion).Code)
	require.Equal(t, InvalidRequest, c.apply(&DeleteShard{Shard: MetadataShard}).Code)

	c.must(&DeleteTopic{ID: topic.ID})
	planned, err := PlanCreateTopic(c.img(), CreateTopicRequest{Name: "late", ID: TopicID{7}, Partitions: 1})
	require.NoError(t, err)
	c.must(deletion)
	c.must(deletion)
	require.Equal(t, Stale, c.apply(planned).Code, "it was planned for the deleted shard")
}
