package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A topic in an existing shard is ready as soon as its partition is created.
func TestTopicInExistingShardIsReadyImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		createTopic(t, c.nodes[0], engine.NewTopic{Name: "first", Number: 12}) // creates all shards
		for i, node := range c.nodes {
			began := time.Now()
			topic := createTopic(t, node, engine.NewTopic{Name: fmt.Sprint("t", i), Number: 3})
			require.Less(t, time.Since(began), readyTimeout)
			require.True(t, node.ready(topic))
		}
	})
}

// A starting node knows the leaders before it accepts requests, and is not made leader before it
// has heard from the current leaders.
func TestStartingNodeKnowsLeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		topic := createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 12})
		for i := range c.nodes {
			c.stop(i)
			require.NoError(t, c.open(i))
			node := c.nodes[i]
			placements := node.Placements(topic.id)
			require.Len(t, placements, 12)
			for _, p := range placements {
				require.Positive(t, p.Leader)
			}
			img := node.machine.Image()
			for s := range img.Shards() {
				at, _ := node.advertisedLeader(img, s.ID)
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
		c := openNodes(t, 3)
		stop := make(chan struct{})
		var looks sync.WaitGroup
		for n, node := range c.nodes {
			looks.Go(func() { // like a client that requests metadata for all topics
				for {
					select {
					case <-stop:
						return
					default:
					}
					for _, topic := range node.allTopics() {
						for i, p := range node.Placements(topic.id) {
							if p.Leader <= 0 {
								t.Errorf("node %d: topic %s partition %d has no leader", n+1, topic.name, i)
								return
							}
						}
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		defer looks.Wait()
		defer close(stop)                                                               // before the nodes close and lose their leaders
		first := createTopic(t, c.nodes[0], engine.NewTopic{Name: "first", Number: 12}) // creates all shards
		for _, node := range c.nodes {
			id, err := node.CoordinatorOf(t.Context(), "g")
			require.NoError(t, err)
			require.Positive(t, id)
		}
		require.NoError(t, c.nodes[1].AddPartitions(t.Context(), first.id, func(int) (int, error) { return 24, nil }))

		for moves := 0; moves == 0; { // a transfer can lose the race against the return to the preferred leader
			for _, node := range c.nodes {
				for _, sh := range node.shards.all() {
					for _, r := range node.machine.Image().Shard(sh.id).Replicas {
						if !sh.raft.IsLeader() || r.Node == node.self {
							continue
						}
						err := sh.raft.Transfer(t.Context(), r.ID, nil)
						if errors.Is(err, context.DeadlineExceeded) {
							continue
						}
						require.NoError(t, err)
						moves++
					}
				}
			}
		}
		createTopic(t, c.nodes[2], engine.NewTopic{Name: "last", Number: 3})
	})
}

// leaderOf waits until all nodes know that the preferred replica leads partition 0 of a topic, and returns its node.
func (c *testCluster) leaderOf(topic *Topic) *Node {
	c.t.Helper()
	var leader *Node
	require.Eventually(c.t, func() bool {
		leader = nil
		for _, node := range c.nodes {
			own := node.topicByID(topic.id)
			if own == nil {
				return false
			}
			at := node.leaderOf(own.partition(0)).Node
			if at == 0 || at != node.machine.Image().Shard(own.partition(0).shard).Preferred[0] || leader != nil && leader.self != at {
				return false
			}
			leader = c.nodes[at-1]
		}
		return true
	}, 20*time.Second, time.Millisecond)
	return leader
}

// While a node that has just died is still the known leader, a client's leader lookup waits for a
// new leader or a timeout.
func TestLeaderLookupWaitsForSuspectedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		topic := createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1})
		lead := c.leaderOf(topic)
		asked := c.nodes[lead.self%3]

		asked.suspects.Note(lead.self) // but it is reachable
		asked.suspects.Note(99)        // not a member
		require.Eventually(t, func() bool { return len(asked.suspects.Lost()) == 0 }, 5*time.Second, time.Millisecond)
		require.Nil(t, asked.suspects.At(time.Now()))
		asked.SettleLeaders(t.Context())

		asked.suspects.Add(lead.self, time.Now().Add(time.Hour))
		began := time.Now()
		asked.SettleLeaders(t.Context())
		require.GreaterOrEqual(t, time.Since(began), settleMax, "no other leader is elected")

		for _, sh := range asked.shards.all() {
			sh.stopReconciling() // or the leadership may move back before Transfer has seen it arrive
		}
		settled := make(chan struct{})
		go func() {
			defer close(settled)
			asked.SettleLeaders(t.Context())
		}()
		for _, sh := range lead.shards.all() {
			if r, ok := lead.machine.Image().Shard(sh.id).On(asked.self); ok && sh.raft.IsLeader() {
				require.NoError(t, sh.raft.Transfer(t.Context(), r.ID, nil))
			}
		}
		<-settled
		require.NotEqual(t, int32(lead.self), asked.Placements(topic.id)[0].Leader)
	})
}

// Leadership is transferred only to a replica that follows the leader, on a node that serves
// clients.
func TestLeadershipTransferRequiresServingFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		leader := c.leaderOf(createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1}))
		img := leader.machine.Image()
		p, ok := img.Partition("t", 0)
		require.True(t, ok)
		for _, other := range c.nodes {
			if other == leader {
				continue
			}
			r, ok := img.Shard(p.Shard).On(other.self)
			require.True(t, ok)
			require.Equal(t, raftmeta.ReplicaVoter, r.State)
			follows := func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				ok, err := leader.shards.get(p.Shard).follows(ctx, r)
				require.NoError(t, err)
				return ok
			}
			require.Eventually(t, follows, 5*time.Second, 10*time.Millisecond)
			other.serving.Store(false)
			require.False(t, follows())
			other.serving.Store(true)
		}
	})
}

// ServeUntil runs a node's client listener until ctx ends, which stands for closing the node.
func ServeUntil(ctx context.Context, host engine.Host, ln net.Listener) error {
	l := &listener{ln: ln, cancel: func() {}, done: make(chan struct{})}
	l.serve(ctx, host)
	return l.close()
}

// Every transfer back to the preferred leader is delayed, not only a replica's first.
func TestPreferredLeaderDelayRepeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3)
		topic := createTopic(t, c.nodes[0], engine.NewTopic{Name: "t", Number: 1})
		preferred := c.leaderOf(topic)
		id := topic.partition(0).shard
		other, ok := preferred.machine.Image().Shard(id).On(preferred.self%3 + 1)
		require.True(t, ok)
		for range 2 {
			time.Sleep(time.Second) // until the followers are idle
			began := time.Now()
			require.NoError(t, preferred.shards.get(id).raft.Transfer(t.Context(), other.ID, nil))
			time.Sleep(preferredLeaderDelay / 4) // until all nodes know
			c.leaderOf(topic)
			require.GreaterOrEqual(t, time.Since(began), preferredLeaderDelay)
		}
	})
}
