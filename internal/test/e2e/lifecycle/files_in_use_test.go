package lifecycle

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

func TestNodeContinuesWhileRaftSnapshotsAreInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithSnapshots(t, 1, leat.TopicConfig{})
		synctest.Wait()
		held, err := c.Disk(1).Files(simcluster.Dir, ".gbsnap")
		require.NoError(t, err)
		release := c.Disk(1).Hold(simcluster.Dir, ".gbsnap")
		for i := range 50 {
			require.NoError(t, c.Node(1).AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.Retention = time.Duration(1+i) * time.Hour }))
		}
		time.Sleep(time.Second)
		require.NoError(t, c.Node(1).Ready(t.Context()))

		release()
		time.Sleep(time.Minute)
		left, err := c.Disk(1).Files(simcluster.Dir, ".gbsnap")
		require.NoError(t, err)
		require.NotContains(t, left, held[0]) // of the metadata
	})
}
