package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// nodesMax is the total number of nodes used in a run.
const nodesMax = 4

// cluster manages the service's processes. It is not safe for concurrent use.
type cluster struct {
	dir     string // contains one directory per node
	verbose bool
	addrs   []string // two per node
	began   time.Time
	nodes   map[uint64]*process // running nodes
}

func newCluster(verbose bool) (*cluster, error) {
	addrs, err := freeAddrs(2 * nodesMax)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "leat-cluster")
	if err != nil {
		return nil, err
	}
	return &cluster{dir: dir, verbose: verbose, addrs: addrs, began: time.Now(), nodes: make(map[uint64]*process)}, nil
}

// freeAddrs returns n unused loopback addresses. The ports are below the ephemeral range, so an
// outgoing connection cannot take the port of a node that is down.
func freeAddrs(n int) ([]string, error) {
	const portMin, portMax, tries = 10_000, 32_000, 1000
	var addrs []string
	var err error
	for range tries {
		if len(addrs) == n {
			return addrs, nil
		}
		port := portMin + rand.IntN(portMax-portMin)
		var ln net.Listener
		if ln, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err != nil {
			continue // port in use
		}
		defer ln.Close() // hold the port until return, so that the addresses are distinct
		addrs = append(addrs, ln.Addr().String())
	}
	return nil, fmt.Errorf("cannot find %d free ports between %d and %d: %w", n, portMin, portMax-1, err)
}

// start starts a node, or restarts it from its existing directory.
func (c *cluster) start(ctx context.Context, node uint64, join bool) (*process, error) {
	return start(ctx, c.config(node, join))
}

func (c *cluster) config(node uint64, join bool) NodeConfig {
	cfg := NodeConfig{
		Dir:     filepath.Join(c.dir, strconv.FormatUint(node, 10)),
		Node:    node,
		Raft:    c.addrs[2*node-2],
		Client:  c.addrs[2*node-1],
		Seeds:   make(map[uint64]string),
		Join:    join,
		Verbose: c.verbose,
	}
	for seed := range uint64(3) {
		cfg.Seeds[seed+1] = c.addrs[2*seed]
	}
	return cfg
}

// startFirst bootstraps the cluster. The initial nodes wait for each other, so it starts them
// concurrently.
func (c *cluster) startFirst(ctx context.Context) error {
	var processes [3]*process
	starts, ctx := errgroup.WithContext(ctx) // a failed start cancels the others
	for i := range processes {
		starts.Go(func() (err error) {
			processes[i], err = c.start(ctx, uint64(i+1), false)
			return err
		})
	}
	err := starts.Wait()
	for i, p := range processes {
		if p != nil {
			c.nodes[uint64(i+1)] = p
		}
	}
	return err
}

// close stops the processes and removes their directories.
func (c *cluster) close() error {
	var wg sync.WaitGroup
	for _, p := range c.nodes {
		wg.Go(p.kill)
	}
	wg.Wait()
	return os.RemoveAll(c.dir)
}

// logf prints a progress message to stderr.
func (c *cluster) logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%6.2fs %s\n", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}
