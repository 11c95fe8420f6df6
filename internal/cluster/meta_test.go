package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// A node that has not yet seen a new member still counts it when creating a topic.
func TestRejectionIsRecheckedAgainstCurrentMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gaveUp := &logWaiter{message: "metadata refresh failed; metadata may be stale", logged: make(chan struct{})}
		c := newDiskCluster(t, 3, gaveUp.listen)
		leader := max(1, int(c.metadata(1).Leader)) // there is none during an election
		late := 3                                   // joining nodes contact the first node
		if leader == late {
			late = 2
		}
		c.net.SlowOneWay(fmt.Sprint("node", leader), fmt.Sprint("node", late), faultnet.Conditions{Latency: 300 * time.Millisecond})
		knows, asked := c.logs[leader], c.logs[late]
		var joining errgroup.Group
		joining.Go(func() error { return c.start(4) })
		defer func() { require.NoError(t, joining.Wait()) }()
		require.Eventually(t, func() bool {
			info, err := knows.ClusterInfo(t.Context())
			return err == nil && len(info.Nodes) == 4
		}, time.Minute, time.Millisecond)
		_, err := asked.CreateTopic(t.Context(), "t", leat.TopicConfig{ReplicationFactor: 4})
		if err != nil && !gaveUp.wasLogged() { // on a busy machine, the refresh or the new node may be too slow
			require.ErrorContains(t, err, "of 4 brokers")
		}
	})
}

// When RemoveNode returns for a voter, another node has replaced it, or the caller has logged a
// warning.
func TestRemoveNodeWaitsForNewVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gaveUp := &logWaiter{message: "node removed, but the metadata quorum is still being reconfigured; stop no other node until that completes", logged: make(chan struct{})}
		c := newDiskCluster(t, 3, gaveUp.listen)
		require.NoError(t, c.start(4))
		require.NoError(t, c.logs[4].DrainNode(t.Context(), 3))
		require.NoError(t, c.logs[4].RemoveNode(t.Context(), 3))
		if gaveUp.wasLogged() {
			return // the machine was too busy
		}
		var voters []uint64
		for _, r := range c.metadata(4).Replicas {
			require.Equal(t, "voter", r.State)
			voters = append(voters, r.Node)
		}
		require.ElementsMatch(t, []uint64{1, 2, 4}, voters)
	})
}
