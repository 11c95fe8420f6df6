package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// clusterNodes is the cluster size and the replication factor of every topic.
const clusterNodes = 3

// fastRebalanceFlags speeds up rebalances. With Kafka's defaults, half of the run would be spent waiting
// for heartbeats and for the initial rebalance delay.
var fastRebalanceFlags = []string{"--group-heartbeat-interval", "500ms", "--group-initial-rebalance-delay", "200ms"}

// target is the system that clients run against: a leat node, a leat cluster or Apache Kafka.
type target struct {
	name      string
	nodes     []*node
	listeners kafkaListeners // only of Apache Kafka

	// prepare runs after the target has started, and env returns additional environment variables
	// for a client's program. Both may be nil.
	prepare func(ctx context.Context, selected []*client) error
	env     func(c *client) []string
}

// targetKind creates targets of one kind, with their data below a directory.
type targetKind struct {
	name   string
	create func(w *workspace, dir string) (*target, error)
}

var targets = []targetKind{
	{"standalone", newStandalone},
	{logins, newLogins},
	{"cluster", newCluster},
	{kafka, newKafka},
}

// newNode returns a leat node with its data in dir.
func newNode(w *workspace, id int, dir string, flags ...string) *node {
	args := append([]string{w.cached("bin", "leat"), "serve", "--json", "--dir", dir}, fastRebalanceFlags...)
	return &node{id: int32(id), log: dir + ".log", parseAddr: parseLeatAddr, args: append(args, flags...)}
}

func newStandalone(w *workspace, dir string) (*target, error) {
	addrs, err := freeAddrs(1) // the node keeps its address across restarts
	if err != nil {
		return nil, err
	}
	n := newNode(w, 1, filepath.Join(dir, "standalone"), "--listen", addrs[0])
	return &target{name: "standalone", nodes: []*node{n}}, nil
}

func newCluster(w *workspace, dir string) (*target, error) {
	addrs, err := freeAddrs(2 * clusterNodes)
	if err != nil {
		return nil, err
	}
	var seeds []string
	for i := range clusterNodes {
		seeds = append(seeds, fmt.Sprintf("%d=%s", i+1, addrs[i]))
	}
	t := &target{name: "cluster"}
	for i := range clusterNodes {
		t.nodes = append(t.nodes, newNode(w, i+1, filepath.Join(dir, fmt.Sprintf("node%d", i+1)),
			"--node-id", fmt.Sprint(i+1), "--listen", addrs[clusterNodes+i], "--raft-listen", addrs[i], "--seeds", strings.Join(seeds, ",")))
	}
	return t, nil
}

// freeAddrs returns unused loopback addresses. They are below the ephemeral ports, so that an
// outgoing connection cannot take a stopped node's port.
func freeAddrs(n int) (addrs []string, err error) {
	for tries := 0; len(addrs) < n; tries++ {
		addr := fmt.Sprintf("127.0.0.1:%d", 20_000+rand.IntN(12_000))
		ln, lerr := net.Listen("tcp", addr)
		if lerr == nil {
			lerr = ln.Close()
		}
		switch {
		case lerr != nil && tries > 100:
			return nil, lerr
		case lerr == nil && !slices.Contains(addrs, addr):
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}

// bootstrap returns the target's comma-separated broker addresses.
func (t *target) bootstrap() string {
	var addrs []string
	for _, n := range t.nodes {
		addrs = append(addrs, n.addr)
	}
	return strings.Join(addrs, ",")
}

// newClient connects to a target.
func newClient(bootstrap string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))...)
}

func (t *target) replication() int { return len(t.nodes) }

// start starts the nodes concurrently, because they wait for each other.
func (t *target) start() error {
	return t.each(func(n *node) error {
		if err := n.start(); err != nil {
			return err
		}
		return n.ready()
	})
}

// stop stops all nodes concurrently.
func (t *target) stop() error { return t.each((*node).stop) }

// kill kills any running nodes after a failure.
func (t *target) kill() error { return t.each((*node).kill) }

func (t *target) each(fn func(*node) error) error {
	errs := make([]error, len(t.nodes))
	var wg sync.WaitGroup
	for i, n := range t.nodes {
		wg.Go(func() { errs[i] = fn(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
