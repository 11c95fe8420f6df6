package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// movingCluster is a diskCluster whose nodes can start on other hosts.
type movingCluster struct {
	*diskCluster
	hosts map[int]string
	// stopped holds the hosts that the nodes are asserted to have left.
	stopped map[int]string
	topics  []string
}

func newMovingCluster(t *testing.T) *movingCluster {
	c := &movingCluster{diskCluster: newDiskCluster(t, 3, nil), hosts: map[int]string{1: "node1", 2: "node2", 3: "node3"}}
	c.tune = func(cfg *leat.Config) { c.place(cfg, c.hosts[int(replication.ConfigOf(cfg.Cluster).NodeID)]) }
	c.write(1)
	return c
}

// place configures a node for a host.
func (c *movingCluster) place(cfg *leat.Config, host string) {
	n := replication.ConfigOf(cfg.Cluster)
	seam.Of(cfg).Network = c.net.Node(host).Process()
	n.RaftAddr, n.ClientAddr, n.Seeds = host+":7001", host+":9092", maps.Clone(n.Seeds)
	if from := c.stopped[int(n.NodeID)]; from != "" {
		n.MovedFrom = from + ":7001"
	}
	if !n.Join {
		n.Seeds[n.NodeID] = n.RaftAddr
	}
}

// move assigns hosts to nodes 1, 2, ... and updates the seeds, for the next start of each node.
func (c *movingCluster) move(hosts ...string) {
	c.seeds = make(map[uint64]string)
	for i, host := range hosts {
		c.hosts[i+1], c.seeds[uint64(i+1)] = host, host+":7001"
	}
}

const recordsPerWrite = 6

// write fills a new topic through a node.
func (c *movingCluster) write(by int) {
	c.t.Helper()
	c.topics = append(c.topics, fmt.Sprint("t", len(c.topics)))
	c.fill(by, c.topics[len(c.topics)-1], 1, recordsPerWrite)
}

// check writes through a node, and requires all running nodes to have all records and each other's
// addresses.
func (c *movingCluster) check(by int) {
	c.t.Helper()
	c.write(by)
	for id, l := range c.logs {
		var info leat.ClusterInfo
		require.Eventually(c.t, func() bool {
			info, _ = l.ClusterInfo(c.t.Context())
			return len(c.logs) == len(slices.DeleteFunc(slices.Clone(info.Nodes), func(n leat.NodeInfo) bool {
				host := c.hosts[int(n.ID)]
				return c.logs[int(n.ID)] == nil || n.State == "fenced" || n.RaftAddr != host+":7001" || n.ClientAddr != host+":9092"
			}))
		}, time.Minute, 20*time.Millisecond, "node %d: %+v", id, &info.Nodes)
		for _, topic := range c.topics {
			require.Len(c.t, readAll(c.t, l, topic, recordsPerWrite), recordsPerWrite)
		}
	}
}

// open opens a node of which the cluster keeps no track, on its own disk.
func (c *movingCluster) open(id int, host string, disk *faultdisk.Disk, change func(*leat.Config)) (*leat.Log, error) {
	return c.openWithin(30*time.Second, id, host, disk, change)
}

// blocked returns the error of a node that is expected to wait until its context ends.
func (c *movingCluster) blocked(id int, host string, disk *faultdisk.Disk, change func(*leat.Config)) error {
	c.t.Helper()
	l, err := c.openWithin(5*time.Second, id, host, disk, change)
	if err == nil {
		require.NoError(c.t, l.Close())
	}
	require.ErrorIs(c.t, err, context.DeadlineExceeded)
	return err
}

func (c *movingCluster) openWithin(timeout time.Duration, id int, host string, disk *faultdisk.Disk, change func(*leat.Config)) (*leat.Log, error) {
	cfg := c.config(id)
	*seam.Of(&cfg) = seam.Machine{FS: disk.FS(), RaftFS: multiraft.NewFS(disk.FS())}
	c.place(&cfg, host)
	if change != nil {
		change(&cfg)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	return leat.Open(ctx, cfg)
}

func (c *movingCluster) copyOf(id int) *faultdisk.Disk {
	disk := faultdisk.New(99)
	disk.Restore(c.disks[id].Save())
	return disk
}

func TestAllNodesChangeAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.stop(1, 2, 3)
		other, err := c.open(3, "node3", faultdisk.New(9), func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Seeds = map[uint64]string{3: "node3:7001"} })
		require.NoError(t, err, "another cluster, at a former address")
		c.move("a", "b", "c")
		c.stopped = map[int]string{1: "node1", 2: "node2"}
		require.NoError(t, c.start(1, 2))
		c.check(1)
		require.NoError(t, c.start(3))
		c.check(3)
		info, err := other.ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Len(t, info.Nodes, 1)
		require.NoError(t, other.Close())

		t.Log("the nodes exchange their addresses after a power failure")
		for _, d := range c.disks {
			d.Crash(0)
		}
		c.stop(1, 2, 3)
		c.move("b", "c", "a")
		require.NoError(t, c.start(1, 2, 3))
		c.check(2)

		t.Log("a node takes the addresses of one that stays down")
		c.stop(1, 2, 3)
		c.move("a", "c", "node1")
		c.stopped = map[int]string{1: "b"}
		require.NoError(t, c.start(1, 2))
		c.check(1)
		require.NoError(t, c.start(3)) // at the Raft name of node 1
		c.check(3)
	})
}

func TestOneNodeChangesAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.stop(2, 3)
		c.hosts[3] = "c" // the other nodes keep their seeds
		c.stopped = map[int]string{3: "elsewhere"}
		err := c.blocked(3, "c", c.disks[3], nil)
		require.ErrorContains(t, err, "no response from node 2 at node2:7001 (")
		require.ErrorContains(t, err, "make sure that node 3 is stopped at node3:7001")
		err = c.blocked(3, "c", c.disks[3], func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Seeds[2] = "b:7001" })
		require.Regexp(t, `no response from node 2 at b:7001 \(.*\); check that the seeds`, err.Error())
		c.stopped[3] = "node3"
		require.NoError(t, c.start(3))
		c.check(3)
		c.stop(1)
		require.NoError(t, c.start(2), "node 2 missed the move, and needs node 3 for a quorum")
		c.check(2)
		require.NoError(t, c.start(1))
		if !testenv.Soak() {
			return
		}

		t.Log("a new node joins at the former address, and takes over replicas")
		c.hosts[4] = "node3"
		c.move("node1", "node2", "c")
		require.NoError(t, c.start(4))
		require.NoError(t, c.logs[4].DrainNode(t.Context(), 1))
		c.check(4)

		t.Log("the node that has moved loses its directory")
		c.stop(3)
		c.disks[3].Wipe()
		require.NoError(t, c.start(3))
		require.NoError(t, c.logs[2].RemoveNode(t.Context(), 1)) // and its metadata replica
		c.stop(1)
		awaitFactor(t, t.Context(), c.logs[3], 3)
		c.check(3)

		t.Log("recovery looks for a lost node at its current address")
		c.stop(2, 3)
		_, err = c.recover(2, []uint64{3, 4}, false)
		require.ErrorContains(t, err, "node 4 is not lost: it responds at node3:7001")
	})
}

func TestCopyOfDirectoryAtAnotherAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		failed, health := make(chan error, 1), new(leat.Health)
		place := c.tune
		c.tune = func(cfg *leat.Config) {
			place(cfg)
			cfg.Hooks.StorageFailed = func(err error) { failed <- err }
			cfg.Health = health
		}
		c.stop(3)
		stale := c.copyOf(3)
		require.NoError(t, c.start(3))
		c.tune = place
		recent := c.copyOf(3)
		for _, disk := range []*faultdisk.Disk{stale, recent} {
			_, err := c.open(3, "c", disk, nil)
			require.ErrorIs(t, err, leat.ErrForeignDirectory)
			require.ErrorContains(t, err, "still running at node3:7001")
		}
		c.check(3)

		t.Log("a recent copy starts while the node is unreachable, which stops once it learns of that")
		c.net.Isolate("node3")
		synctest.Wait() // so that the copy has every entry that the node acknowledges
		c.disks[3], c.hosts[3] = c.copyOf(3), "c"
		original := c.logs[3]
		require.NoError(t, c.start(3))
		time.Sleep(time.Second) // the copy receives the entries that are also on their way to the node
		c.net.Heal()
		require.ErrorContains(t, <-failed, "node 3 was started at c:7001")
		require.ErrorIs(t, health.Live(), base.ErrAddressConflict)
		if err := original.Close(); err != nil {
			require.ErrorIs(t, err, leat.ErrStorageFailed)
		}
		c.check(3)

		t.Log("a stale copy is rebuilt, also at a new address")
		c.stop(3)
		c.disks[3], c.hosts[3] = stale, "d"
		before := c.setting(3, "cluster-identity")
		require.NoError(t, c.start(3))
		awaitFactor(t, t.Context(), c.logs[3], 3)
		c.check(3)
		c.stop(3)
		require.NotEqual(t, before, c.setting(3, "cluster-identity"))
	})
}

func TestCopyInPartitionFormsNoQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		disk := c.copyOf(1)
		c.net.Partition([]string{"node1", "node3"}, []string{"node2", "copy"})
		require.ErrorContains(t, c.blocked(1, "copy", disk, nil), "no response from node 3")

		t.Log("the partition heals while the copy waits")
		opened := make(chan error, 1)
		go func() {
			_, err := c.open(1, "copy", disk, nil)
			opened <- err
		}()
		fillTopic(t, c.logs[1], "during", 1, recordsPerWrite)
		c.topics = append(c.topics, "during")
		c.net.Heal()
		require.ErrorContains(t, <-opened, "still running at node1:7001")
		c.check(1)
	})
}

// withoutLocate is a network that drops the announcements of locations to one address.
type withoutLocate struct {
	multiraft.Network
	addr string
}

func (n withoutLocate) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil || addr != n.addr {
		return conn, err
	}
	return noLocate{conn}, nil
}

type noLocate struct{ net.Conn }

func (c noLocate) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(`"own":`)) {
		return 0, errors.New("announcement dropped")
	}
	return c.Conn.Write(b)
}

func TestInterruptedMoveStartsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.stop(1)
		for range 2 { // node 3 responds, but only node 2 accepts
			err := c.blocked(1, "a", c.disks[1], func(cfg *leat.Config) { seam.Of(cfg).Network = withoutLocate{seam.Of(cfg).Network, "node3:7001"} })
			require.ErrorContains(t, err, "no response from node 3")
		}
		require.NoError(t, c.start(1), "at the former address")
		c.check(1)
	})
}

func TestNodeThatLostLocationsFindsPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		c.stop(1, 2, 3)
		before := c.copyOf(3)
		c.move("a", "b", "node3")
		require.NoError(t, c.start(1, 2, 3))
		c.check(1)
		c.stop(3)
		c.disks[3] = before
		require.NoError(t, c.start(3))
		c.check(3)
	})
}

func TestClientAddressOfRunningNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		controller := int(c.metadata(1).Leader)
		taker, owner := controller%3+1, (controller+1)%3+1
		failed, health := make(chan error, 1), new(leat.Health)
		place := c.tune
		c.tune = func(cfg *leat.Config) {
			place(cfg)
			cfg.Hooks.StorageFailed = func(err error) { failed <- err }
			cfg.Health = health
		}
		c.stop(owner)
		require.NoError(t, c.start(owner))
		c.tune = place
		c.stop(taker)
		addr := c.hosts[owner] + ":9092"
		mistake := func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).ClientAddr, replication.ConfigOf(cfg.Cluster).ClientListen = addr, replication.ConfigOf(cfg.Cluster).ClientAddr
		}
		c.net.Cut(c.hosts[taker], c.hosts[owner])
		require.ErrorIs(t, c.blocked(taker, c.hosts[taker], c.disks[taker], mistake), context.DeadlineExceeded)
		info, err := c.logs[controller].ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Equal(t, addr, info.Nodes[owner-1].ClientAddr)

		t.Log("the owner is fenced, loses its address, and stops when it returns")
		c.net.Isolate(c.hosts[owner])
		c.logs[taker], err = c.open(taker, c.hosts[taker], c.disks[taker], mistake)
		require.NoError(t, err)
		c.net.Heal()
		require.ErrorContains(t, <-failed, "another node took over client address "+addr)
		require.ErrorIs(t, health.Live(), base.ErrAddressConflict)
		require.ErrorIs(t, health.Ready(t.Context()), base.ErrAddressConflict)
		c.stop(taker, owner)
		require.NoError(t, c.start(taker, owner))
		c.check(owner)
	})
}

// resolving is a network on which a host name can stand for another host.
type resolving struct {
	multiraft.Network
	names *sync.Map
}

func (r resolving) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	if to, ok := r.names.Load(host); ok {
		addr = net.JoinHostPort(to.(string), port)
	}
	return r.Network.Dial(ctx, addr)
}

// A machine vanishes without closing its connections, and its name moves to another, as that of a
// Kubernetes pod does.
func TestNameGetsAnotherIPAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var names sync.Map
		c := newDiskCluster(t, 3, func(cfg *leat.Config) { seam.Of(cfg).Network = resolving{seam.Of(cfg).Network, &names} })
		c.fill(1, "before", 3, 6)
		c.net.Isolate("node3")
		c.disks[3].Crash(0)
		c.stop(3)
		names.Store("node3", "pod")
		c.tune = func(cfg *leat.Config) {
			seam.Of(cfg).Network = resolving{c.net.Node("pod").Process(), &names}
			replication.ConfigOf(cfg.Cluster).RaftListen, replication.ConfigOf(cfg.Cluster).ClientListen = ":7001", ":9092"
		}
		began := time.Now()
		require.NoError(t, c.start(3))
		c.fill(3, "after", 3, 6)
		require.Less(t, time.Since(began), 15*time.Second, "virtual time")
		require.Len(t, readAll(t, c.logs[3], "before", 6), 6)
	})
}
