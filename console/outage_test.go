package console_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// newShopCluster returns three nodes with the topic orders and the group billing.
func newShopCluster(t *testing.T) *replicationtest.Cluster {
	nodes := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) {
		c.Cluster, c.Groups.OffsetsPartitions = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 3 * time.Second}, 2
	}))
	makeTopic(t, nodes.Node(1), "orders", 3)
	store(t, nodes.Node(1), "orders", 0, "a", "b", "c")
	commitAtStart(t, nodes.Node(1), "billing", "orders")
	return nodes
}

func TestClusterPageExplainsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newShopCluster(t)
		v := visitInMemory(t, newConsole(t, nodes.Node(1)))
		require.NotContains(t, v.see("cluster"), "Affected topics")

		nodes.Kill(3)
		time.Sleep(20 * time.Second)
		for _, page := range []string{"", "cluster"} {
			text := words(v.see(page))
			require.Contains(t, text, "Data is safe", page)
			require.Contains(t, text, "under-replicated: orders (3 of 3), __consumer_offsets", page)
			require.Contains(t, text, "add a node first", page)
		}
		require.Regexp(t, `Affected topics .* orders 3 0 3 __consumer_offsets`, words(v.see("cluster")))

		nodes.Kill(2)
		time.Sleep(20 * time.Second)
		text := words(v.see("cluster"))
		require.Contains(t, text, "Some data is unavailable")
		require.NotContains(t, text, "add a node")
	})
}
