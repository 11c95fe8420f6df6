package privacy

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// deployment is one of the ways to run a Log.
type deployment struct {
	*leat.Log
	dialed bool
	nodes  []*leat.Log                       // those that have a directory
	search func(m markers) map[string]string // markers.in for all directories
}

// eachDeployment runs a test on a standalone Log, a dialed one, and a node of a cluster.
func eachDeployment(t *testing.T, test func(t *testing.T, d deployment)) {
	single := func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) deployment {
		return deployment{l, fixture.Dialed(), []*leat.Log{fixture.Server(l)}, func(m markers) map[string]string { return m.in(t, disk.FS(), dir) }}
	}
	t.Run("standalone", func(t *testing.T) {
		standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) { test(t, single(t, l, disk)) })
	})
	t.Run("dialed", func(t *testing.T) {
		standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
			d := single(t, l, disk)
			addr, dialer := leattest.ServeKafkaInMemory(t, d.nodes[0], leat.WithKafkaDial())
			client, err := leat.Dial(t.Context(), leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, client.Close()) })
			d.Log, d.dialed = client, true
			test(t, d)
		})
	})
	t.Run("cluster", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *cluster) {
			d := deployment{Log: c.Node(1), dialed: fixture.Dialed(), search: c.search}
			for node := 1; node <= c.Len(); node++ {
				d.nodes = append(d.nodes, fixture.Server(c.Node(node)))
			}
			test(t, d)
		})
	})
}

// search is markers.in for the directories of all nodes.
func (c *cluster) search(m markers) map[string]string {
	found := make(map[string]string)
	for node := 1; node <= c.Len(); node++ {
		maps.Copy(found, m.in(c.t, c.disk(node), simcluster.Dir))
	}
	return found
}
