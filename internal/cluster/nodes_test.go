package cluster_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// testCluster is a cluster of Logs, with access to their cluster.Nodes.
type testCluster struct {
	*replicationtest.Cluster
	mu    sync.Mutex
	nodes map[int]*cluster.Node
}

// newCluster opens a cluster of n nodes.
func newCluster(t testing.TB, n int, options ...leattest.Option) *testCluster {
	t.Helper()
	c := &testCluster{nodes: make(map[int]*cluster.Node)}
	keep := replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) {
		seam.Of(cfg).Opened = func(n seam.Node) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.nodes[id] = n.(*cluster.Node)
		}
	})
	c.Cluster = replicationtest.NewCluster(t, n, append(options, keep)...)
	return c
}

// at returns the last opened node with the given id.
func (c *testCluster) at(id int) *cluster.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// partition returns a node's view of a partition.
func (c *testCluster) partition(id int, topic string, number int32) *nodePartition {
	return partitionAt(c.at(id), topic, number)
}

// lowestVersion makes a cluster start like one that an earlier release has formed, so every Update is a Kafka transaction.
var lowestVersion = leattest.WithConfig(func(cfg *leat.Config) { seam.Of(cfg).LowestVersion = true })

// onBothCommitPaths runs a test in two bubbles. With path, an Update within one shard commits in one phase in
// the first, and as a Kafka transaction in the second.
func onBothCommitPaths(t *testing.T, test func(t *testing.T, path leattest.Option)) {
	for name, path := range map[string]leattest.Option{"one-phase": leattest.WithConfig(func(*leat.Config) {}), "transaction": lowestVersion} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, path) })
		})
	}
}

// loadLink is the network of tests with a load loop. Without latency the loop would stop the virtual clock.
var loadLink = replicationtest.Link{Latency: 5 * time.Millisecond}

// runCase replaces t.Run for cases that share a cluster, because a testing/synctest bubble cannot
// have subtests.
func runCase(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	t.Log("case:", name)
	f(t)
}
