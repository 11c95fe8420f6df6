package replicationtest

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// TestClusterStaleDisk starts a node on a stale copy of its disk that lacks entries the node had
// acknowledged. The node must either report this or catch up. With an empty disk, it rejoins.
func TestClusterStaleDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 3)
		info, err := c.Node(1).ClusterInfo(t.Context())
		require.NoError(t, err)
		old := 1 + int(info.Controller)%3 // a follower, which learns from the leader what it had acknowledged
		saved := c.sim.Disk(old).Save()
		for _, name := range []string{"t", "u"} {
			_, err := c.Node(old).CreateTopic(t.Context(), name, leat.TopicConfig{})
			require.NoError(t, err)
		}
		c.Crash(100, old)
		c.sim.Disk(old).Restore(saved)
		err = c.sim.TryStart(old)
		for n := 0; err == nil && n < 20; n++ { // Open may succeed before the leader is heard from
			_, err = c.Node(old).CreateTopic(t.Context(), fmt.Sprintf("v%d", n), leat.TopicConfig{})
		}
		if err == nil { // the node caught up before a heartbeat could reveal the loss
			for _, name := range []string{"t", "u", "v0"} {
				_, err := c.Node(old).Topic(t.Context(), name)
				require.NoError(t, err)
			}
		} else {
			require.ErrorIs(t, err, leat.ErrStorageFailed)
		}
		c.Wipe(old)
		c.Start(old)
	})
}
