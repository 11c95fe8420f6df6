package coordinators

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

func TestOnlyALaterFailoverHidesAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts nodeStarts
		require.True(t, starts.observe(&raftmeta.Broker{ID: 1, Epoch: 7}))
		time.Sleep(3 * time.Second)
		starts.observeLeaderChange()
		time.Sleep(base.ReclaimWindow - 2*time.Second)
		require.NotZero(t, starts.latest(), "the node has only taken its shards back")

		starts.observeLeaderChange()
		require.Zero(t, starts.latest(), "during a failover")
		time.Sleep(base.ReclaimWindow)
		require.NotZero(t, starts.latest(), "after a failover")
	})
}
