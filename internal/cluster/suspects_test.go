package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// Connections that are reset or refused cause no election while a quorum hears from the leader.
func TestBrokenConnectionsKeepLiveLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3, func(cfg *Config) { cfg.SessionTimeout = time.Minute })
		topic := createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1})
		lead := c.leaderOf(topic)
		shards := []base.ShardID{raftmeta.MetadataShard, topic.partition(0).shard}
		terms := func() (all []uint64) {
			for _, node := range c.nodes {
				for _, shard := range shards {
					all = append(all, node.leaders.Get(shard).Term)
				}
			}
			return all
		}
		before := terms()
		c.net.ResetAll()
		time.Sleep(time.Second)
		require.Equal(t, before, terms())

		follower := c.nodes[lead.self%3]
		a, b := fmt.Sprint("node", lead.self), fmt.Sprint("node", follower.self)
		c.net.Reject(a, b)
		c.net.Reject(b, a)
		c.net.Reset(a, b)
		synctest.Wait()
		require.Zero(t, follower.leading(shards[1]).Node, "the follower suspects the leader")
		time.Sleep(2 * time.Second)
		require.Equal(t, before, terms())
		c.net.Heal()
	})
}

func TestSuccessorsOmitSuspectAndFullDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		topic := createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1})
		img := c.nodes[0].machine.Image()
		s := img.Shard(topic.partition(0).shard)
		second, _ := s.On(s.Preferred[1])
		third, _ := s.On(s.Preferred[2])
		node := c.nodes[third.Node-1]
		require.Equal(t, []base.ReplicaID{second.ID, third.ID}, node.successors(img, s, s.Preferred[0]))
		_, err := node.serveDisk(t.Context(), diskReport{Node: second.Node, Full: true})
		require.NoError(t, err)
		require.Equal(t, []base.ReplicaID{third.ID}, node.successors(img, s, s.Preferred[0]))
	})
}

// A leader lookup does not wait for an election that cannot happen.
func TestLeaderLookupIgnoresSuspectedOnlyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 2, func(cfg *Config) { cfg.ReplicationFactor = 1 })
		lead := c.leaderOf(createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1}))
		asked, began := c.nodes[lead.self%2], time.Now()
		asked.suspects.Add(lead.self, began.Add(time.Hour))
		asked.SettleLeaders(t.Context())
		require.Less(t, time.Since(began), replication.DefaultTick)
	})
}
