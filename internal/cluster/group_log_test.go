package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/test/testenv"
)

// groupPartition returns the only __consumer_offsets partition, creating it if necessary.
func groupPartition(t *testing.T, c *cluster.Node) *core.Partition {
	t.Helper()
	p, err := c.Parts.Groups.GroupPartition(t.Context(), "g")
	require.NoError(t, err)
	return p
}

// A node loses the leadership of a __consumer_offsets partition just as its coordinator starts
// loading it. If it missed that, it would coordinate groups that have another coordinator.
func TestGroupLogRejectsEndedLeadership(t *testing.T) {
	t.Parallel()
	// On the real clock: the test holds a sync.Mutex.
	c := clustertest.OpenNode(t)
	p := groupPartition(t, c)
	_, err := c.Parts.Groups.GroupLog(t.Context(), p.Number)
	require.NoError(t, err)

	c.Parts.Groups.Logs.Lock() // blocks GroupLog just before it records the leadership
	done := make(chan error, 1)
	go func() {
		_, err := c.Parts.Groups.GroupLog(t.Context(), p.Number)
		done <- err
	}()
	testenv.AwaitLocking(t, "(*Groups).GroupLog")
	at := p.Leader()
	c.Core.Leaders.Learn(routing.Leadership{Shard: at.Shard, Node: 2, Term: at.Term + 1})
	c.Parts.Groups.Logs.Unlock()
	require.ErrorIs(t, <-done, coordinator.ErrNotCoordinator)
}

// A member's first heartbeat, and the changes that follow it, may precede the Watch on the local
// coordinator.
func TestGroupWatchReportsEarlierChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		clustertest.CreateTopic(t, c, engine.NewTopic{Name: "t", Number: 2})
		coord, err := c.Core.Host.Coordinator(t.Context(), true)
		require.NoError(t, err)
		join := func(member string) {
			_, err := coord.Heartbeat(t.Context(), coordinator.HeartbeatRequest{Group: "g", Member: member,
				Epoch: coordinator.JoinEpoch, Topics: []string{"t"}, RebalanceTimeout: time.Minute})
			require.NoError(t, err)
		}
		join("first") // loads the group's partition and lets the leaders settle

		release := c.Core.Host.(*clustertest.Host).Block() // blocks the watcher, which must get the coordinator first
		changes, stop := c.Parts.Groups.Watch("g", "first")
		defer stop()
		join("second")
		release()
		select {
		case <-changes:
		case <-time.After(20 * time.Second):
			t.Error("the member was not notified")
		}
	})
}
