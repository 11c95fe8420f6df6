package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// A starting node knows the leaders before it accepts requests, and is not made leader before it
// has heard from the current leaders.
func TestStartingNodeKnowsLeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		topic := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 12})
		for i := range c.Nodes {
			c.Stop(i)
			require.NoError(t, c.Start(i))
			node := c.Nodes[i]
			placements := node.Placements(topic.ID)
			require.Len(t, placements, 12)
			for _, p := range placements {
				require.Positive(t, p.Leader)
			}
			img := node.Core.Machine.Image()
			for s := range img.Shards() {
				at, _ := node.Parts.Health.AdvertisedLeader(img, s.ID)
				require.NotZero(t, at.Node, "shard %d", s.ID)
			}
		}
	})
}

// Every node advertises a leader for every visible partition: from the topic's creation, during the
// first election, and during leadership transfers.
func TestMetadataAlwaysAdvertisesLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// A shard is offline after half a SessionTimeout without a leader. The fixture's timeout has
		// room for one round of an election, and a split vote needs another.
		c := clustertest.Open(t, 3, func(c *core.Config) { c.SessionTimeout = 20 * time.Second })
		stop := make(chan struct{})
		var looks sync.WaitGroup
		for n, node := range c.Nodes {
			looks.Go(func() { // like a client that requests metadata for all topics
				for {
					select {
					case <-stop:
						return
					default:
					}
					for _, topic := range clustertest.Topics(node) {
						for i, p := range node.Placements(topic.ID) {
							if p.Leader <= 0 {
								t.Errorf("node %d: topic %s partition %d has no leader", n+1, topic.Name, i)
								return
							}
						}
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		defer looks.Wait()
		defer close(stop)                                                                           // before the nodes close and lose their leaders
		first := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "first", Number: 12}) // creates all shards
		for _, node := range c.Nodes {
			id, err := node.CoordinatorOf(t.Context(), "g")
			require.NoError(t, err)
			require.Positive(t, id)
		}
		require.NoError(t, c.Nodes[1].AddPartitions(t.Context(), first.ID, func(int) (int, error) { return 24, nil }))

		for moves := 0; moves == 0; { // a transfer can lose the race against the return to the preferred leader
			for _, node := range c.Nodes {
				for _, sh := range node.Core.Shards.All() {
					for _, r := range node.Core.Machine.Image().Shard(sh.ID).Replicas {
						if !sh.Raft.IsLeader() || r.Node == node.Core.Self {
							continue
						}
						err := sh.Raft.Transfer(t.Context(), r.ID, nil)
						if errors.Is(err, context.DeadlineExceeded) {
							continue
						}
						require.NoError(t, err)
						moves++
					}
				}
			}
		}
		clustertest.CreateTopic(t, c.Nodes[2], engine.NewTopic{Name: "last", Number: 3})
	})
}

// While a node that has just died is still the known leader, a client's leader lookup waits for a
// new leader or a timeout.
func TestLeaderLookupWaitsForSuspectedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		topic := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1})
		lead := c.AwaitLeader(topic)
		asked := c.Nodes[lead.Core.Self%3]

		asked.Parts.Health.Suspects.Note(lead.Core.Self) // but it is reachable
		asked.Parts.Health.Suspects.Note(99)             // not a member
		require.Eventually(t, func() bool { return len(asked.Parts.Health.Suspects.Lost()) == 0 }, 5*time.Second, time.Millisecond)
		require.Nil(t, asked.Parts.Health.Suspects.At(time.Now()))
		asked.SettleLeaders(t.Context())

		asked.Parts.Health.Suspects.Add(lead.Core.Self, time.Now().Add(time.Hour))
		began := time.Now()
		asked.SettleLeaders(t.Context())
		require.GreaterOrEqual(t, time.Since(began), health.SettleMax, "no other leader is elected")

		for _, sh := range asked.Core.Shards.All() {
			asked.Parts.Replicas.StopReconciling(sh.ID) // or the leadership may move back before Transfer has seen it arrive
		}
		settled := make(chan struct{})
		go func() {
			defer close(settled)
			asked.SettleLeaders(t.Context())
		}()
		for _, sh := range lead.Core.Shards.All() {
			if r, ok := lead.Core.Machine.Image().Shard(sh.ID).On(asked.Core.Self); ok && sh.Raft.IsLeader() {
				require.NoError(t, sh.Raft.Transfer(t.Context(), r.ID, nil))
			}
		}
		<-settled
		require.NotEqual(t, int32(lead.Core.Self), asked.Placements(topic.ID)[0].Leader)
	})
}

// Connections that are reset or refused cause no election while a quorum hears from the leader.
func TestBrokenConnectionsKeepLiveLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3, func(cfg *core.Config) { cfg.SessionTimeout = time.Minute })
		topic := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1})
		lead := c.AwaitLeader(topic)
		shards := []base.ShardID{raftmeta.MetadataShard, topic.Partition(0).Shard}
		terms := func() (all []uint64) {
			for _, node := range c.Nodes {
				for _, shard := range shards {
					all = append(all, node.Core.Leaders.Get(shard).Term)
				}
			}
			return all
		}
		before := terms()
		c.Net.ResetAll()
		time.Sleep(time.Second)
		require.Equal(t, before, terms())

		follower := c.Nodes[lead.Core.Self%3]
		a, b := fmt.Sprint("node", lead.Core.Self), fmt.Sprint("node", follower.Core.Self)
		c.Net.Reject(a, b)
		c.Net.Reject(b, a)
		c.Net.Reset(a, b)
		synctest.Wait()
		require.Zero(t, follower.Core.Leading(shards[1]).Node, "the follower suspects the leader")
		time.Sleep(2 * time.Second)
		require.Equal(t, before, terms())
		c.Net.Heal()
	})
}

func TestSuccessorsOmitSuspectAndPutFullDisksLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		topic := clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1})
		img := c.Nodes[0].Core.Machine.Image()
		s := img.Shard(topic.Partition(0).Shard)
		second, _ := s.On(s.Preferred[1])
		third, _ := s.On(s.Preferred[2])
		node := c.Nodes[third.Node-1]
		require.Equal(t, []base.ReplicaID{second.ID, third.ID}, node.Parts.Health.Successors(img, s, s.Preferred[0]))
		_, err := node.Parts.Disks.ServeDisk(t.Context(), health.DiskReport{Node: second.Node, Full: true})
		require.NoError(t, err)
		require.Equal(t, []base.ReplicaID{third.ID, second.ID}, node.Parts.Health.Successors(img, s, s.Preferred[0]))
	})
}

// A leader lookup does not wait for an election that cannot happen.
func TestLeaderLookupIgnoresSuspectedOnlyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2, func(cfg *core.Config) { cfg.ReplicationFactor = 1 })
		lead := c.AwaitLeader(clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 1}))
		asked, began := c.Nodes[lead.Core.Self%2], time.Now()
		asked.Parts.Health.Suspects.Add(lead.Core.Self, began.Add(time.Hour))
		asked.SettleLeaders(t.Context())
		require.Less(t, time.Since(began), multiraft.DefaultTick)
	})
}

// A node returns and is live, but receives nothing from a shard's leader.
func TestLaggingReplicaIsOutOfSync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "t", Number: 3})
		controller := slices.IndexFunc(c.Nodes, func(n *cluster.Node) bool { return n.Core.MetaShard().IsLeader() })
		leader, follower := (controller+1)%3, (controller+2)%3
		var led *core.Shard
		require.Eventually(t, func() bool {
			for _, s := range c.Nodes[leader].Core.Shards.All() {
				if s.Raft.IsLeader() && c.Nodes[leader].Core.Machine.Image().LeaderPreference(s.ID)[0] == c.Nodes[leader].Core.Self {
					led = s
				}
			}
			return led != nil
		}, 30*time.Second, 10*time.Millisecond)
		all := func(inSync bool) bool {
			var m engine.ClusterMetrics
			c.Nodes[leader].CollectMetrics(&m)
			return (m.UnderReplicatedPartitions == 0) == inSync && !slices.ContainsFunc(c.Nodes, func(n *cluster.Node) bool {
				return slices.Contains(n.Parts.Health.Placement(n.Core.Machine.Image(), led.ID).InSync, int32(follower+1)) != inSync
			})
		}
		c.Stop(follower)
		require.NoError(t, led.Raft.Barrier(t.Context()))
		time.Sleep(3 * c.Configs[0].HeartbeatInterval)
		c.Nodes[leader].Parts.Replicas.StopReconciling(led.ID) // or the leader would move away from the cut link
		a, b := fmt.Sprint("node", leader+1), fmt.Sprint("node", follower+1)
		c.Net.Reject(a, b)
		c.Net.Reject(b, a)
		require.NoError(t, c.Start(follower))
		for range 5 {
			require.True(t, all(false))
			time.Sleep(c.Configs[0].HeartbeatInterval)
		}
		c.Net.Heal()
		require.Eventually(t, func() bool { return all(true) }, 30*time.Second, 50*time.Millisecond)
	})
}
