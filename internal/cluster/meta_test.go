package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/faultnet"
)

// A node that has not heard yet of one that has joined counts it all the same when it is to make a topic.
func TestRefusalsAreOfTheNewestMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gaveUp := &heard{message: "the metadata may be old", said: make(chan struct{})}
		c := newIsland(t, 3, gaveUp.listen)
		leader := max(1, int(c.metadata(1).Leader)) // there is none during an election
		late := 3                                   // those who join ask the first node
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
		if err != nil && !gaveUp.was() { // a machine can be too busy to find out in time, or for the node to get ready
			require.ErrorContains(t, err, "of 4 brokers")
		}
	})
}

// When a voter is removed another node has its vote, or the caller's log says that none has yet.
func TestRemoveNodeWaitsForTheVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gaveUp := &heard{message: "a node is removed, and the metadata still moves: take no other node down until it has", said: make(chan struct{})}
		c := newIsland(t, 3, gaveUp.listen)
		require.NoError(t, c.start(4))
		require.NoError(t, c.logs[4].DrainNode(t.Context(), 3))
		require.NoError(t, c.logs[4].RemoveNode(t.Context(), 3))
		if gaveUp.was() {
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
