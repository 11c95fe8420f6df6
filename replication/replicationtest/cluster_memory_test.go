package replicationtest_test

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/replication/replicationtest"
)

func TestClusterReleasesKilledLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 1)
		c.Restart(1) // a global gauge of dragonboat keeps the first node of a process, whichever test has started it
		killed := weak.Make(c.Node(1))
		c.Kill(1)
		require.True(t, c.Killed(killed.Value()))
		c.Start(1)
		time.Sleep(time.Minute) // the Log closes
		for range 4 {           // pools and finalizers each delay the collection
			runtime.GC()
		}
		require.True(t, killed.Value() == nil, "the Log is still reachable")
	})
}
