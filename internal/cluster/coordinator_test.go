package cluster

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// groupPartition returns the only __consumer_offsets partition, creating it if necessary.
func groupPartition(t *testing.T, c *Node) *Partition {
	t.Helper()
	p, err := c.groupPartition(t.Context(), "g")
	require.NoError(t, err)
	return p
}

// A node loses the leadership of a __consumer_offsets partition just as its coordinator starts
// loading it. If it missed that, it would coordinate groups that have another coordinator.
func TestGroupLogRejectsEndedLeadership(t *testing.T) {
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
	c.leaders.Learn(routing.Leadership{Shard: at.Shard, Node: 2, Term: at.Term + 1})
	c.loaded.mu.Unlock()
	require.ErrorIs(t, <-done, coordinator.ErrNotCoordinator)
}

// A member's first heartbeat, and the changes that follow it, may precede the Watch on the local
// coordinator.
func TestGroupWatchReportsEarlierChanges(t *testing.T) {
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
		join("first") // loads the group's partition and lets the leaders settle

		h := c.host.(*testHost)
		h.mu.Lock() // blocks the watcher, which must get the coordinator first
		changes, stop := groups{c}.Watch("g", "first")
		defer stop()
		join("second")
		h.mu.Unlock()
		select {
		case <-changes:
		case <-time.After(20 * time.Second):
			t.Error("the member was not notified")
		}
	})
}

// A node with stale metadata becomes a group's coordinator. The group keeps its offsets for a topic
// that the node does not know yet.
func TestCoordinatorWithStaleMetadataKeepsOffsets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := openNodes(t, 3).nodes
		p := groupPartition(t, nodes[0])
		var at routing.Leadership
		require.Eventually(t, func() bool { // otherwise the leadership may move on its own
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

		next.adopting.Lock() // delays applying the metadata
		follow := sync.OnceFunc(next.adopting.Unlock)
		defer follow()
		commit("t", 5)
		fetch := func(ctx context.Context, c *Node) ([]coordinator.CommittedOffset, error) {
			return c.Groups(nil).FetchOffsets(ctx, coordinator.FetchRequest{Group: "g"})
		}
		got, err := fetch(t.Context(), old)
		require.NoError(t, err)
		require.Len(t, got, 2)

		next.shards.get(p.shard).stopReconciling() // keeps the leadership there
		sh, target := old.shards.get(p.shard), next.shards.get(p.shard).replica
		require.Eventually(t, func() bool { return sh.raft.Transfer(t.Context(), target, nil) == nil }, 20*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { return next.leading(p.shard).Node == next.self }, 5*time.Second, time.Millisecond)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = fetch(short, next) // may block until the node catches up
		require.Nil(t, next.topic("t"))
		follow()

		require.Eventually(t, func() bool { return next.topic("t") != nil }, 5*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { // the coordinator may still be loading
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
