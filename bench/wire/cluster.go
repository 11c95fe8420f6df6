package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

// clusterNodes is the size of a multi-node cluster.
const clusterNodes = 3

// cluster is a running system with one or more brokers.
type cluster struct {
	system    system
	workspace *workspace
	nodes     []*broker
}

// launch prepares directories below w.data and starts a cluster on them. It starts all brokers
// before waiting for any.
func (w *workspace) launch(ctx context.Context, s system, nodes int) (c *cluster, err error) {
	ports, err := freePorts(2 * nodes)
	if err != nil {
		return nil, err
	}
	c = &cluster{system: s, workspace: w}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.stop())
		}
	}()
	for i := range nodes {
		cfg := nodeConfig{port: ports[i], node: i + 1, raft: ports[nodes:]}
		cfg.dir, err = os.MkdirTemp(w.data, s.name+"-")
		if err != nil {
			return c, err
		}
		if s.prepare != nil {
			if err := s.prepare(ctx, w, cfg); err != nil {
				return c, fmt.Errorf("%s: %w", s.name, err)
			}
		}
		b, err := w.start(s, cfg)
		if err != nil {
			return c, err
		}
		c.nodes = append(c.nodes, b)
	}
	if s.afterStart != nil {
		return c, s.afterStart(ctx, c)
	}
	return c, nil
}

// freePorts returns n ports that were unused at the time of the call.
func freePorts(n int) (ports []int, err error) {
	for range n {
		ln, lerr := net.Listen("tcp", "127.0.0.1:0")
		if lerr != nil {
			return nil, errors.Join(err, lerr)
		}
		defer func() { err = errors.Join(err, ln.Close()) }() // close at the end, so that the ports are distinct
		ports = append(ports, ln.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}

// restart restarts the stopped brokers on their previous directories and ports.
func (c *cluster) restart() error {
	for i, b := range c.nodes {
		if !b.stopping.Load() {
			continue
		}
		b, err := c.workspace.start(c.system, b.cfg)
		if err != nil {
			return err
		}
		c.nodes[i] = b
	}
	return nil
}

// addrs returns the brokers' client addresses.
func (c *cluster) addrs() []string {
	var all []string
	for _, b := range c.nodes {
		all = append(all, b.addr)
	}
	return all
}

// awaitListening waits until all brokers accept connections.
func (c *cluster) awaitListening(ctx context.Context) error {
	for _, b := range c.nodes {
		for {
			nc, err := net.Dial("tcp", b.addr)
			if err == nil {
				if err := nc.Close(); err != nil {
					return err
				}
				break
			}
			if err := c.pause(ctx, 2*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

// pause sleeps for d. It fails if ctx is done or a broker has exited unexpectedly.
func (c *cluster) pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, b := range c.nodes {
		if err := b.checkRunning(); err != nil {
			return err
		}
	}
	return nil
}

// stop stops all brokers. The directories are kept.
func (c *cluster) stop() error {
	var err error
	for _, b := range c.nodes {
		err = errors.Join(err, b.stop())
	}
	return err
}

// residentMiB returns the total resident memory of the brokers.
func (c *cluster) residentMiB() (sum float64, err error) {
	for _, b := range c.nodes {
		one, err := b.residentMiB()
		if err != nil {
			return 0, err
		}
		sum += one
	}
	return sum, nil
}

// cpuTime returns the total CPU time of the brokers.
func (c *cluster) cpuTime() (sum time.Duration, err error) {
	for _, b := range c.nodes {
		one, err := b.cpuTime()
		if err != nil {
			return 0, err
		}
		sum += one
	}
	return sum, nil
}

// nodesSuffix returns the node-count part of a result name, or "" for one node.
func nodesSuffix(nodes int) string {
	if nodes == 1 {
		return ""
	}
	return fmt.Sprintf("/nodes=%d", nodes)
}
