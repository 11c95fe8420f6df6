package clustertest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// Cluster is an in-process cluster with in-memory disks and network. Node i+1 is at index i.
type Cluster struct {
	t       *testing.T
	Net     *faultnet.Network
	Configs []core.Config
	Disks   []db.FS
	Nodes   []*cluster.Node // nil if down
}

// OpenNode opens a single-node cluster.
func OpenNode(t *testing.T) *cluster.Node { return Open(t, 1).Nodes[0] }

// OpenOldNode is OpenNode for a cluster at the first metadata version, whose controller does not raise it.
func OpenOldNode(t *testing.T) *cluster.Node {
	return Open(t, 1, func(c *core.Config) { c.LowestVersion = true }).Nodes[0]
}

// Open opens a new cluster of n nodes, and waits until all know each other.
func Open(t *testing.T, n int, tune ...func(*core.Config)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, Net: faultnet.New(1)}
	seeds := make(map[uint64]string)
	for i := range n {
		c.configure(tune...)
		seeds[c.Configs[i].NodeID] = c.Configs[i].RaftAddr
	}
	errs := make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		cfg := &c.Configs[i]
		cfg.Seeds, cfg.ReplicationFactor = seeds, cmp.Or(cfg.ReplicationFactor, min(3, n))
		all.Go(func() { errs[i] = c.Start(i) })
	}
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	for _, node := range c.Nodes {
		AwaitImage(t, node, func(img *raftmeta.Image) bool {
			active := 0
			for b := range img.Brokers() {
				if b.Eligible() {
					active++
				}
			}
			return active == n
		})
	}
	return c
}

// configure adds a node without starting it.
func (c *Cluster) configure(tune ...func(*core.Config)) {
	id := uint64(len(c.Configs) + 1)
	name := fmt.Sprintf("node%d", id)
	cfg := core.Config{NodeID: id, RaftAddr: name + ":7001", RaftListen: name + ":7001", ClientAddr: name + ":9092", ClientListen: name + ":9092",
		Insecure: true, HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 2 * time.Second}
	for _, f := range tune {
		f(&cfg)
	}
	c.Configs, c.Disks, c.Nodes = append(c.Configs, cfg), append(c.Disks, faultdisk.New(id).FS()), append(c.Nodes, nil)
}

// Add opens another node and returns its index.
func (c *Cluster) Add() int {
	c.t.Helper()
	i := len(c.Configs)
	c.configure()
	c.Configs[i].Join, c.Configs[i].Seeds = true, maps.Clone(c.Configs[0].Seeds)
	require.NoError(c.t, c.Start(i))
	return i
}

// Start starts a stopped node.
func (c *Cluster) Start(i int) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	logger := slog.New(slog.DiscardHandler)
	if os.Getenv("LEAT_TEST_LOG") != "" {
		logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("n", i+1)
	}
	const dir = "/leat"
	s, err := store.Open(db.Options{Dir: dir, FS: c.Disks[i], Clock: base.SystemClock{}, Logger: logger})
	if err != nil {
		return err
	}
	cfg := c.Configs[i]
	cfg.Network, cfg.RaftFS = c.Net.Node(fmt.Sprintf("node%d", i+1)).Process(), multiraft.NewFS(c.Disks[i])
	h, shares := &Host{}, share.NewManager(share.Options{Clock: base.SystemClock{}}) // which loads no partition
	c.t.Cleanup(shares.Close)
	h.ctx, h.close = context.WithCancel(context.Background())
	h.node, err = cluster.Open(ctx, h, local.Machine{Store: s, Dir: dir, Clock: base.SystemClock{},
		Guard: clockguard.New(base.SystemClock{}, logger), Logger: logger, Shares: shares}, cfg)
	if err != nil {
		h.close()
		return errors.Join(err, s.Close())
	}
	c.Nodes[i] = h.node
	c.t.Cleanup(func() {
		if c.Nodes[i] == h.node {
			c.Stop(i)
		}
	})
	return h.node.ServeClients(func(_ context.Context, _ string, ln net.Listener) error { return ln.Close() })
}

// Stop closes a node in the same order as Log.Close.
func (c *Cluster) Stop(i int) {
	n := c.Nodes[i]
	c.Nodes[i] = nil
	h := n.Core.Host.(*Host)
	n.Leave()
	n.CancelRemoteCalls()
	h.mu.Lock()
	h.close()
	h.mu.Unlock()
	h.calls.Wait()
	if coord := h.ExistingCoordinator(); coord != nil {
		require.NoError(c.t, coord.Close())
	}
	require.NoError(c.t, errors.Join(n.Close(), n.Core.Store.Close()))
}

// AwaitImage waits until a node's metadata satisfies pred.
func AwaitImage(t *testing.T, n *cluster.Node, pred func(*raftmeta.Image) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	w := n.Core.Machine.Watch(nil)
	defer w.Close()
	for {
		d, err := w.Next(ctx)
		require.NoError(t, err)
		if pred(d.To) {
			return
		}
	}
}

// CreateTopic creates a topic and returns the node's view of it.
func CreateTopic(t *testing.T, n *cluster.Node, topic engine.NewTopic) *core.Topic {
	t.Helper()
	topic.ID = NewTopicID()
	require.NoError(t, n.CreateTopic(t.Context(), topic, false))
	return n.Core.TopicByID(topic.ID)
}

// AwaitLeader waits until all nodes know that the preferred replica leads partition 0 of a topic, and returns its node.
func (c *Cluster) AwaitLeader(topic *core.Topic) *cluster.Node {
	c.t.Helper()
	var leader *cluster.Node
	require.Eventually(c.t, func() bool {
		leader = nil
		for _, node := range c.Nodes {
			own := node.Core.TopicByID(topic.ID)
			if own == nil {
				return false
			}
			at := own.Partition(0).Leader().Node
			if at == 0 || at != node.Core.Machine.Image().Shard(own.Partition(0).Shard).Preferred[0] || leader != nil && leader.Core.Self != at {
				return false
			}
			leader = c.Nodes[at-1]
		}
		return true
	}, 20*time.Second, time.Millisecond)
	return leader
}

// NewTopicID returns a random topic id.
func NewTopicID() (id engine.TopicID) {
	_, _ = rand.Read(id[:]) // documented never to fail
	return id
}

// Topics returns the topics that a node knows.
func Topics(n *cluster.Node) (all []*core.Topic) {
	for t := range n.Core.Machine.Image().Topics() {
		if topic := n.Core.TopicByID(t.ID); topic != nil {
			all = append(all, topic)
		}
	}
	return all
}
