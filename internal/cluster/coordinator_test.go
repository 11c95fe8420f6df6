package cluster

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// groupPartition returns the only partition of __consumer_offsets, which it makes if need be.
func groupPartition(t *testing.T, c *Node) *Partition {
	t.Helper()
	p, err := c.groupPartition(t.Context(), "g")
	require.NoError(t, err)
	return p
}

// A node loses the lead of a partition of __consumer_offsets just when its coordinator
// begins to load it: that must not be missed, or it would go on to coordinate groups that
// have another coordinator.
func TestGroupsAreNotLoadedInALeadershipThatEnded(t *testing.T) {
	t.Parallel()
	// On the real clock: the test holds a sync.Mutex.
	c := openNode(t)
	p := groupPartition(t, c)
	_, err := c.GroupLog(t.Context(), p.number)
	require.NoError(t, err)

	c.loaded.mu.Lock()
	done := make(chan error, 1)
	go func() {
		_, err := c.GroupLog(t.Context(), p.number)
		done <- err
	}()
	awaitLocking(t, "(*Node).GroupLog")
	at := c.leaderOf(p)
	c.leaders.learn(leadership{Shard: at.Shard, Node: 2, Term: at.Term + 1})
	c.loaded.mu.Unlock()
	require.ErrorIs(t, <-done, coordinator.ErrNotCoordinator)
}

// A member's first heartbeat, and what others do then, may come before this node's
// coordinator is watched.
func TestNewsBeforeTheWatchAreTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		createTopic(t, c, engine.NewTopic{Name: "t", Number: 2})
		coord, err := c.host.Coordinator(t.Context(), true)
		require.NoError(t, err)
		join := func(member string) {
			_, err := coord.Heartbeat(t.Context(), coordinator.HeartbeatRequest{Group: "g", Member: member,
				Epoch: coordinator.JoinEpoch, Topics: []string{"t"}, RebalanceTimeout: time.Minute})
			require.NoError(t, err)
		}
		join("first") // the partition of the group is loaded now, and leaders are settled

		h := c.host.(*testHost)
		h.mu.Lock() // blocks the watcher, which must get the coordinator first
		news, stop := groups{c}.Watch("g", "first")
		defer stop()
		join("second")
		h.mu.Unlock()
		select {
		case <-news:
		case <-time.After(20 * time.Second):
			t.Error("the member was not told")
		}
	})
}

// The lead of a group's partition comes to a node that has not heard of a topic yet: the
// group keeps what it has committed for it.
func TestCoordinatorThatLagsKeepsOffsets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := openNodes(t, 3).nodes
		p := groupPartition(t, nodes[0])
		var at leadership
		require.Eventually(t, func() bool { // else the lead moves by itself
			at = nodes[0].leaderOf(p)
			s := nodes[0].machine.Image().Shard(p.shard)
			return s != nil && at.Node == s.Preferred[0]
		}, 20*time.Second, time.Millisecond)
		old, next := nodes[at.Node-1], nodes[at.Node%3]
		commit := func(topic string, offset base.Offset) {
			t.Helper()
			createTopic(t, old, engine.NewTopic{Name: topic, Number: 1})
			results, err := old.Groups(nil).ResetOffsets(t.Context(), coordinator.ResetRequest{Group: "g", Offsets: []coordinator.OffsetCommit{{Topic: topic, Offset: offset, LeaderEpoch: -1}}})
			require.NoError(t, err)
			require.Len(t, results, 1)
			require.NoError(t, results[0].Err)
		}
		commit("x", 1)
		require.Eventually(t, func() bool { return next.topic("x") != nil }, 20*time.Second, time.Millisecond)

		next.adopting.Lock() // it is slow to follow the metadata
		follow := sync.OnceFunc(next.adopting.Unlock)
		defer follow()
		commit("t", 5)
		fetch := func(ctx context.Context, c *Node) ([]coordinator.CommittedOffset, error) {
			return c.Groups(nil).FetchOffsets(ctx, coordinator.FetchRequest{Group: "g"})
		}
		got, err := fetch(t.Context(), old)
		require.NoError(t, err)
		require.Len(t, got, 2)

		sh, heir := old.shards.get(p.shard), next.shards.get(p.shard).replica
		require.Eventually(t, func() bool { return sh.raft.Transfer(t.Context(), heir, nil) == nil }, 20*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { return next.leading(p.shard).Node == next.self }, 5*time.Second, time.Millisecond)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = fetch(short, next) // it may wait until the node knows more
		require.Nil(t, next.topic("t"))
		follow()

		require.Eventually(t, func() bool { return next.topic("t") != nil }, 5*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { // the lead may be on its way back
			at := next.leading(p.shard)
			if at.Node == 0 {
				return false
			}
			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			got, err = fetch(short, nodes[at.Node-1])
			return err == nil
		}, 20*time.Second, time.Millisecond)
		require.Len(t, got, 2, "%v", got)
	})
}
