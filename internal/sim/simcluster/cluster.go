package simcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
)

const (
	// RaftPort and ClientPort are the ports that every node listens on.
	RaftPort   = 7001
	ClientPort = 9092
	// ClientHost is the host that Dial connects from.
	ClientHost = "client"
	// Dir is each node's data directory on its own disk.
	Dir = "/leat"
	// openTimeout limits how long a node may take to join the cluster.
	openTimeout = time.Minute
	// HeartbeatInterval and SessionTimeout detect failed nodes sooner than the defaults do.
	HeartbeatInterval = 200 * time.Millisecond
	SessionTimeout    = 2 * time.Second
)

// Options configure a Cluster.
type Options struct {
	// Seed seeds the random behavior of the network and the disks.
	Seed uint64
	// Config is every node's configuration, apart from its directory, machine, ID and addresses.
	Config leat.Config
	// NodeConfigs modify a node's configuration each time it starts.
	NodeConfigs []func(node int, cfg *leat.Config)
}

// Cluster is a set of simulated machines, each of which runs a node. Node IDs start at 1.
type Cluster struct {
	t       testing.TB
	options Options
	net     *faultnet.Network
	seeds   map[uint64]string
	ending  sync.WaitGroup // Close calls on killed Logs

	mu    base.WaitMutex // held while WithNodeConfig functions run
	nodes []*machine     // node i is at index i-1; never shrinks
}

// machine is a simulated machine. Cluster.mu guards its fields, except for disk, which has its
// own lock.
type machine struct {
	id       int
	disk     *faultdisk.Disk
	log      *leat.Log // nil while the node is down
	process  *faultnet.Process
	up       bool               // powered on: the Log is running or being opened
	opening  context.CancelFunc // non-nil while the Log is being opened
	join     bool               // the node was added after bootstrap, or was wiped
	isolated bool               // set by Isolate
	removed  bool               // set by RemoveNode
	// killed holds the Logs that lost power, without keeping their memory and their old disks.
	killed map[weak.Pointer[leat.Log]]bool
}

// New returns a cluster of n machines that are powered off. Its nodes are closed when the test ends.
func New(t testing.TB, n int, o Options) *Cluster {
	if strconv.IntSize == 32 {
		t.Skip("clustering needs a 64-bit platform")
	}
	c := &Cluster{t: t, options: o, net: faultnet.New(o.Seed), seeds: make(map[uint64]string)}
	for id := 1; id <= n; id++ {
		c.seeds[uint64(id)] = Address(id, RaftPort)
		c.add(id, false)
	}
	t.Cleanup(c.close)
	return c
}

func (c *Cluster) add(id int, join bool) {
	n := &machine{id: id, disk: faultdisk.New(c.options.Seed + uint64(id)), join: join, killed: make(map[weak.Pointer[leat.Log]]bool)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
	c.net.Node(HostName(id))
}

// HostName returns the name of a node's machine.
func HostName(id int) string { return fmt.Sprintf("node%d", id) }

// Address returns the address of a port on a node's machine.
func Address(id, port int) string { return fmt.Sprintf("%s:%d", HostName(id), port) }

// close closes all nodes concurrently and waits for killed Logs to finish closing.
func (c *Cluster) close() {
	c.net.Heal()
	c.net.Fast()
	var all sync.WaitGroup
	c.mu.Lock()
	nodes := c.nodes
	c.mu.Unlock()
	for _, n := range nodes {
		n.disk.Repair()
		if l := c.take(n); l != nil {
			all.Go(func() {
				if err := closeLog(l); err != nil {
					c.t.Errorf("replicationtest: closing node %d: %v", n.id, err)
				}
			})
		}
	}
	all.Wait()
	c.ending.Wait()
}

// take marks a node as down and returns its Log, if any.
func (c *Cluster) take(n *machine) *leat.Log {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := n.log
	n.log, n.up = nil, false
	return l
}

// node returns the node with the given ID, or calls t.Fatal.
func (c *Cluster) node(id int) *machine {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if id < 1 || id > len(c.nodes) {
		c.t.Fatalf("replicationtest: unknown node %d; IDs are 1 to %d", id, len(c.nodes))
	}
	return c.nodes[id-1]
}

// Len returns the number of nodes, including nodes that are down or removed.
func (c *Cluster) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.nodes)
}

// Node returns a node's Log, or nil while the node is down. Starting a node after Kill, Stop or
// Wipe creates a new Log.
func (c *Cluster) Node(id int) *leat.Log {
	c.t.Helper()
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	return n.log
}

// Network returns the network that connects the machines.
func (c *Cluster) Network() *faultnet.Network { return c.net }

// Host returns a node's name on the network. Unlike HostName, it fails the test for an unknown ID.
func (c *Cluster) Host(id int) string { c.t.Helper(); return HostName(c.node(id).id) }

// Disk returns a node's disk.
func (c *Cluster) Disk(id int) *faultdisk.Disk { c.t.Helper(); return c.node(id).disk }

// PowerOn powers on a node that is down and returns its configuration, for a test that opens or
// recovers the directory itself.
func (c *Cluster) PowerOn(id int) leat.Config {
	c.t.Helper()
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.configureLocked(n)
}

// Adopt makes l, which was opened after PowerOn, the node's Log.
func (c *Cluster) Adopt(id int, l *leat.Log) {
	c.t.Helper()
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	n.log = l
}

// Start concurrently starts nodes that are down, and blocks until they have joined the cluster.
func (c *Cluster) Start(ids ...int) {
	c.t.Helper()
	if err := c.TryStart(ids...); err != nil {
		c.t.Fatalf("replicationtest: %v", err)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), openTimeout)
	defer cancel()
	for _, id := range ids {
		if l := c.Node(id); l != nil {
			if err := awaitActive(ctx, l, ids); err != nil {
				c.t.Fatalf("replicationtest: node %d: %v", id, err)
			}
		}
	}
}

// TryStart starts the nodes and blocks until each has opened or failed to open.
func (c *Cluster) TryStart(ids ...int) error {
	var all sync.WaitGroup
	errs := make([]error, len(ids))
	for i, id := range ids {
		n := c.node(id)
		all.Go(func() { errs[i] = c.start(n) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// awaitActive blocks until l reports all nodes in ids as active or draining.
func awaitActive(ctx context.Context, l *leat.Log, ids []int) error {
	for {
		info, err := l.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		active := 0
		for _, n := range info.Nodes {
			if (n.State == "active" || n.State == "draining") && slices.Contains(ids, int(n.ID)) {
				active++
			}
		}
		if active == len(ids) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("not all of nodes %v became active: %w", ids, ctx.Err())
		case <-time.After(5 * time.Millisecond): // poll until l's metadata has them
		}
	}
}

// ErrLostPower is returned for a node that was killed while opening.
var ErrLostPower = errors.New("power lost")

func (c *Cluster) start(n *machine) error {
	c.mu.Lock()
	if n.log != nil {
		c.mu.Unlock()
		return fmt.Errorf("node %d is already running", n.id)
	}
	if n.removed {
		c.mu.Unlock()
		return fmt.Errorf("node %d was removed", n.id)
	}
	cfg := c.configureLocked(n)
	ctx, cancel := context.WithTimeout(c.t.Context(), openTimeout)
	defer cancel()
	n.opening = cancel
	c.mu.Unlock()

	l, err := leat.Open(ctx, cfg)
	c.mu.Lock()
	defer c.mu.Unlock()
	if n.opening == nil {
		if err == nil {
			n.killed[weak.Make(l)] = true
			c.ending.Go(func() { _ = l.Close() }) // its disk and network are gone
		}
		return fmt.Errorf("opening node %d: %w", n.id, ErrLostPower)
	}
	n.opening = nil
	if err != nil {
		n.up = false
		return fmt.Errorf("opening node %d: %w", n.id, err)
	}
	n.log = l
	return nil
}

// configureLocked powers a node on and returns the Config for its Log.
func (c *Cluster) configureLocked(n *machine) leat.Config {
	n.up = true
	n.process = c.net.Node(HostName(n.id)).Process()
	if !n.isolated {
		c.net.Rejoin(HostName(n.id))
	}
	cfg := c.options.Config
	cfg.Dir = Dir
	given := seam.Of(&c.options.Config)
	*seam.Of(&cfg) = seam.Machine{FS: n.disk.FS(), DelaySync: n.disk.SyncDelay(), Network: n.process,
		LowestVersion: given.LowestVersion, MergeWindow: given.MergeWindow, Labels: given.Labels}
	for _, change := range c.options.NodeConfigs {
		if shared := replication.ConfigOf(cfg.Cluster); shared != nil {
			cfg.Cluster = new(*shared) // copy, so that other nodes are unaffected
		}
		change(n.id, &cfg)
	}
	cluster := replication.Config{HeartbeatInterval: HeartbeatInterval, SessionTimeout: SessionTimeout}
	if chosen := replication.ConfigOf(cfg.Cluster); chosen != nil {
		cluster = *chosen
	}
	cluster.Insecure = cluster.TLS == nil // the simulated network is private
	cluster.Kafka = append(slices.Clip(cluster.Kafka), leat.WithKafkaDial())
	cluster.NodeID = uint64(n.id)
	cluster.RaftAddr, cluster.ClientAddr = Address(n.id, RaftPort), Address(n.id, ClientPort)
	cluster.Seeds, cluster.Join = c.seeds, n.join
	if n.join {
		cluster.Seeds = c.presentLocked()
	}
	cfg.Cluster = &cluster
	return cfg
}

// Kill simulates a simultaneous power loss on the given nodes. Unsynced data is lost, peers are not
// notified, and the nodes' Logs are closed.
//
// The test's goroutines outlive a killed node, and can get results from its Log that a real program
// would never have seen. Use Killed to detect this.
func (c *Cluster) Kill(ids ...int) { c.t.Helper(); c.Crash(0, ids...) }

// Crash is like Kill, but the disks keep a random unsyncedPercent (0 to 100) of their unsynced
// data. With 100 it simulates kill -9: peers see their connections reset and refused, and elect new
// leaders without waiting for a timeout.
func (c *Cluster) Crash(unsyncedPercent int, ids ...int) {
	c.t.Helper()
	var nodes []*machine
	for _, id := range ids {
		nodes = append(nodes, c.node(id))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range nodes { // isolate all nodes before crashing any
		if n.log == nil && n.opening == nil {
			c.t.Errorf("replicationtest: node %d is down", n.id)
			continue
		}
		if n.log != nil {
			n.killed[weak.Make(n.log)] = true
		}
		c.net.Isolate(HostName(n.id))
	}
	for _, n := range nodes {
		c.net.Node(HostName(n.id)).Crash()
		n.disk.Crash(unsyncedPercent)
		if l := n.log; l != nil {
			n.log, n.up = nil, false
			c.ending.Go(func() { _ = l.Close() }) // its disk and network are gone
		} else if n.opening != nil {
			n.opening()
			n.opening, n.up = nil, false
		}
	}
	for _, n := range nodes {
		if unsyncedPercent == 100 && !n.isolated { // the machine still runs
			c.net.Rejoin(HostName(n.id))
		}
	}
}

// Killed reports whether l's node was killed after l was opened. If Killed returns false after a
// call on l has returned, that call took effect before any kill.
func (c *Cluster) Killed(l *leat.Log) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		if n.killed[weak.Make(l)] {
			return true
		}
	}
	return false
}

// Stop shuts a node down gracefully by closing its Log.
func (c *Cluster) Stop(id int) {
	c.t.Helper()
	n := c.node(id)
	l := c.take(n)
	if l == nil {
		c.t.Fatalf("replicationtest: node %d is down", id)
	}
	if err := closeLog(l); err != nil {
		c.t.Fatalf("replicationtest: closing node %d: %v", id, err)
	}
}

// closeLog closes l. It ignores the errors that injected faults cause: a failed disk, group members
// whose session has expired, members and workers that cannot reach their coordinator or leader, and
// workers with a job that an interrupted transaction still holds.
func closeLog(l *leat.Log) error {
	err := l.Close()
	_, noLeader := errors.AsType[*leat.LeaderError](err)
	lost := errors.Is(err, leat.ErrMemberLost) || errors.Is(err, leat.ErrLockLost)
	if noLeader || lost || errors.Is(err, leat.ErrStorageFailed) || errors.Is(err, leat.ErrGroupNotAvailable) {
		return nil
	}
	return err
}

// Restart stops a node if it is running, then starts it.
func (c *Cluster) Restart(id int) {
	c.t.Helper()
	if c.Node(id) != nil {
		c.Stop(id)
	}
	c.Start(id)
}

// Wipe kills a node if it is running, then erases its disk. Start brings the node back with the
// same ID and no data.
func (c *Cluster) Wipe(id int) {
	c.t.Helper()
	if c.Node(id) != nil {
		c.Kill(id)
	}
	n := c.node(id)
	n.disk.Wipe()
	c.mu.Lock()
	defer c.mu.Unlock()
	n.join = true
}

// Isolate cuts a node off from all other nodes and from clients.
func (c *Cluster) Isolate(id int) {
	c.t.Helper()
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	n.isolated = true
	c.net.Isolate(HostName(id))
}

// Rejoin undoes Isolate.
func (c *Cluster) Rejoin(id int) {
	c.t.Helper()
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	n.isolated = false
	if n.up {
		c.net.Rejoin(HostName(id))
	}
}

// Heal undoes all cuts.
func (c *Cluster) Heal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.net.Heal()
	for _, n := range c.nodes {
		n.isolated = false
		if !n.up {
			c.net.Isolate(HostName(n.id)) // a node that is down stays unreachable
		}
	}
}

// ClientAddrs returns the Kafka addresses of all nodes that have not been removed. Clients connect
// to them with Dial.
func (c *Cluster) ClientAddrs() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var addrs []string
	for _, n := range c.nodes {
		if !n.removed {
			addrs = append(addrs, Address(n.id, ClientPort))
		}
	}
	return addrs
}

// dialTimeout stands in for the kernel's connect timeout.
const dialTimeout = 5 * time.Second

// Dial connects to a node from a separate client host, ignoring the network argument. Pass it to a
// Go Kafka client as its dialer. The client's own dial timeout then does not apply; Dial fails
// after 5 s if the node does not respond.
func (c *Cluster) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return c.net.Node(ClientHost).Dial(ctx, addr)
}
