package replicationtest

import (
	"context"
	"net"
	"testing"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/sim/testlog"
	"github.com/leatlog/leat/leattest"
)

// Cluster is an in-process cluster whose nodes have in-memory disks and share a simulated network.
// Node IDs start at 1.
//
// A method that fails, or is given an unknown node ID, calls t.Fatal. Methods that can fail must
// therefore be called from the test's goroutine.
//
// Methods are safe for concurrent use, except that calls that stop and start the same node must not
// overlap.
type Cluster struct {
	t   testing.TB
	sim *simcluster.Cluster
}

// WithSeed seeds the random behavior of a Cluster's network and disks. The default is 1.
func WithSeed(seed uint64) leattest.Option { return func(s *testlog.Settings) { s.Seed = seed } }

// WithNodeConfig calls change each time a Cluster node starts, to modify that node's settings, such
// as its clock or rack.
func WithNodeConfig(change func(node int, cfg *leat.Config)) leattest.Option {
	return func(s *testlog.Settings) { s.NodeConfigs = append(s.NodeConfigs, change) }
}

// NewCluster starts a new cluster with nodes 1 to n and blocks until all of them have joined.
// Options apply to every node; [leattest.WithDir] is not supported. [leattest.WithConfig] and WithNodeConfig may set
// Config.Cluster; NewCluster fills in the node's ID and addresses.
//
// When the test ends, all nodes are closed. The test fails if closing fails or if a goroutine
// started after NewCluster is still running; see [leattest.New].
func NewCluster(t testing.TB, n int, options ...leattest.Option) *Cluster {
	t.Helper()
	c := newMachines(t, n, options...)
	ids := make([]int, n)
	for i := range ids {
		ids[i] = i + 1
	}
	c.Start(ids...)
	return c
}

// newMachines is like NewCluster but does not start the nodes.
func newMachines(t testing.TB, n int, options ...leattest.Option) *Cluster {
	t.Helper()
	s := testlog.NewSettings(t, options)
	s.Config.InMemory = false // each node has a simulated disk
	if n < 1 || s.Config.Dir != "" {
		t.Fatalf("replicationtest: a cluster needs at least one node and does not support a directory; got %d nodes and directory %q", n, s.Config.Dir)
	}
	if s.LeakCheck {
		testlog.CheckLeaks(t, &s.Config)
	}
	return &Cluster{t: t, sim: simcluster.New(t, n, simcluster.Options{Seed: s.Seed, Config: s.Config, NodeConfigs: s.NodeConfigs})}
}

// Len returns the number of nodes, including nodes that are down or removed.
func (c *Cluster) Len() int { return c.sim.Len() }

// Node returns a node's Log, or nil while the node is down. Starting a node after Kill, Stop or
// Wipe creates a new Log.
func (c *Cluster) Node(id int) *leat.Log { c.t.Helper(); return c.sim.Node(id) }

// Start concurrently starts nodes that are down, and blocks until they have joined the cluster.
func (c *Cluster) Start(ids ...int) { c.t.Helper(); c.sim.Start(ids...) }

// Kill simulates a simultaneous power loss on the given nodes. Unsynced data is lost, peers are not
// notified, and the nodes' Logs are closed.
//
// The test's goroutines outlive a killed node, and can get results from its Log that a real program
// would never have seen. Use Killed to detect this.
func (c *Cluster) Kill(ids ...int) { c.t.Helper(); c.sim.Kill(ids...) }

// Crash is like Kill, but the disks keep a random unsyncedPercent (0 to 100) of their unsynced
// data. With 100 it simulates kill -9: peers see their connections reset and refused, and elect new
// leaders without waiting for a timeout.
func (c *Cluster) Crash(unsyncedPercent int, ids ...int) {
	c.t.Helper()
	c.sim.Crash(unsyncedPercent, ids...)
}

// Killed reports whether l's node was killed after l was opened. If Killed returns false after a
// call on l has returned, that call took effect before any kill.
func (c *Cluster) Killed(l *leat.Log) bool { return c.sim.Killed(l) }

// Stop shuts a node down gracefully by closing its Log.
func (c *Cluster) Stop(id int) { c.t.Helper(); c.sim.Stop(id) }

// Restart stops a node if it is running, then starts it.
func (c *Cluster) Restart(id int) { c.t.Helper(); c.sim.Restart(id) }

// Wipe kills a node if it is running, then erases its disk. Start brings the node back with the
// same ID and no data.
func (c *Cluster) Wipe(id int) { c.t.Helper(); c.sim.Wipe(id) }

// AddNode adds a node to the cluster and returns its ID.
func (c *Cluster) AddNode() int { c.t.Helper(); return c.sim.AddNode() }

// RemoveNode drains a node, which may be down, and removes it from the cluster permanently. The
// node is stopped and cannot be started again. RemoveNode calls t.Fatal if there is no other node
// to move a replica to.
func (c *Cluster) RemoveNode(id int) { c.t.Helper(); c.sim.RemoveNode(id) }

// Leader returns the ID of a partition's leader: the node that claims leadership at the highest
// leader epoch known to any running node. An isolated former leader is therefore not returned once
// the other nodes have elected a new one.
//
// Leader blocks until there is a leader, and calls t.Fatal after 30 s.
func (c *Cluster) Leader(topic string, partition int32) int {
	c.t.Helper()
	return c.sim.Leader(topic, partition)
}

// ClientAddrs returns the Kafka addresses of all nodes that have not been removed. Clients connect
// to them with Dial.
func (c *Cluster) ClientAddrs() []string { return c.sim.ClientAddrs() }

// Dial connects to a node from a separate client host, ignoring the network argument. Pass it to a
// Go Kafka client as its dialer. The client's own dial timeout then does not apply; Dial fails
// after 5 s if the node does not respond.
func (c *Cluster) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return c.sim.Dial(ctx, "", addr)
}

// DialLog is [leattest.Dial] for a cluster. The Log knows all current nodes, and starts with the first one that responds. For a
// cluster with TLS or authentication, call [leat.Dial] with [Cluster.ClientAddrs] and [Cluster.Dial].
func (c *Cluster) DialLog(options ...leattest.Option) *leat.Log {
	c.t.Helper()
	return testlog.NewSettings(c.t, options).Dial(c.t, leat.DialConfig{Addrs: c.ClientAddrs(), Dialer: c.Dial})
}
