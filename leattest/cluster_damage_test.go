package leattest

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// TestClusterOldDisk starts a node on a copy of its disk that is too old: it has forgotten
// what it had confirmed, and says so, or is given it again. With an empty disk it comes
// back.
func TestClusterOldDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 3)
		info, err := c.Node(1).ClusterInfo(t.Context())
		require.NoError(t, err)
		old := 1 + int(info.Controller)%3 // it hears of the leader what it had confirmed
		saved := c.node(old).disk.Save()
		for _, name := range []string{"t", "u"} {
			_, err := c.Node(old).CreateTopic(t.Context(), name, leat.TopicConfig{})
			require.NoError(t, err)
		}
		c.Crash(100, old)
		c.node(old).disk.Restore(saved)
		err = c.start(c.node(old))
		for n := 0; err == nil && n < 20; n++ { // it may be open before it hears of the leader
			_, err = c.Node(old).CreateTopic(t.Context(), fmt.Sprintf("v%d", n), leat.TopicConfig{})
		}
		if err == nil { // it was sent all that it had forgotten before a sign of life could tell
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
