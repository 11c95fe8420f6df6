package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access/tlsfile"
)

// joinBrokers are the brokers of the cluster that "leat cluster join" joins.
type joinBrokers struct {
	// has reports whether an address is one of --brokers.
	has func(addr string) bool
	// query returns the cluster id, and the Raft addresses of the other nodes. The id is also returned with an error, if it is known.
	query func(context.Context, joiningNode) (id string, seeds []string, err error)
}

// joiningNode is the identity with which a node queries the brokers.
type joiningNode struct {
	id          uint64
	caFile      string
	cert, key   tlsfile.PEM
	keyPassword string
}

func (c *serveConfig) joiningNode() joiningNode {
	return joiningNode{id: c.cluster.nodeID, caFile: c.cluster.tlsCA, keyPassword: c.tls.keyPassword,
		cert: tlsfile.PEM{File: c.tls.cert, Text: c.tls.certText}, key: tlsfile.PEM{File: c.tls.key, Text: c.tls.keyText}}
}

// enableJoin sets --join, and validates the flags of the node.
func (c *serveConfig) enableJoin() error {
	c.cluster.join = true
	_, err := c.cluster.config(c)
	return err
}

// runJoining is run for a node that asks the brokers for its seeds, unless it has some.
func (c *serveConfig) runJoining(ctx context.Context, p *process, b joinBrokers) error {
	switch {
	case len(c.cluster.seeds) > 0:
	case c.check: // does not open the directory
		if err := c.findCluster(ctx, b); err != nil {
			return err
		}
	default:
		var checking sync.WaitGroup
		defer checking.Wait() // run cancels the context of open
		c.cluster.open = func(ctx context.Context, cfg leat.Config) (*leat.Log, error) {
			return c.openOrJoin(ctx, b, cfg, &checking)
		}
	}
	return c.run(ctx, p)
}

// openOrJoin opens a node whose config has no seeds. A member starts from its stored peers, and checks
// --brokers on a goroutine of checking, until ctx ends. Any other directory gets its seeds from --brokers.
func (c *serveConfig) openOrJoin(ctx context.Context, b joinBrokers, cfg leat.Config, checking *sync.WaitGroup) (*leat.Log, error) {
	log, err := leat.Open(ctx, cfg)
	if err == nil {
		checking.Go(func() {
			if err := c.checkBrokers(ctx, b, log); err != nil && ctx.Err() == nil {
				cfg.Logger.Warn("--brokers would mislead this node if its directory were empty; set it to the current members", "err", err)
			}
		})
		return log, nil
	}
	if bad, ok := errors.AsType[*leat.ConfigError](err); !ok || bad.Property != "Cluster.Seeds" {
		return nil, err
	}
	if err := c.findCluster(ctx, b); err != nil {
		return nil, err
	}
	node := *cfg.Cluster
	node.ClusterID = c.cluster.clusterID
	node.Seeds, err = parseSeeds(c.cluster.seeds)
	if err != nil {
		return nil, err
	}
	cfg.Cluster = &node
	return leat.Open(ctx, cfg)
}

// checkBrokers returns an error unless --brokers leads to the cluster of a running node.
func (c *serveConfig) checkBrokers(ctx context.Context, b joinBrokers, log *leat.Log) error {
	info, err := log.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	peers := slices.DeleteFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.ID == info.NodeID })
	id, _, err := b.query(ctx, c.joiningNode())
	switch {
	case id != "" && id != info.ID:
		return fmt.Errorf("the brokers belong to cluster %q, but the directory belongs to cluster %q", id, info.ID)
	case slices.ContainsFunc(peers, func(n leat.NodeInfo) bool { return b.has(n.ClientAddr) }):
		return nil // if the query has failed, that member is only down
	}
	return err
}

// findCluster sets the seeds, and the cluster id if there is none, to those of the brokers.
func (c *serveConfig) findCluster(ctx context.Context, b joinBrokers) error {
	id, seeds, err := b.query(ctx, c.joiningNode())
	if err != nil {
		return err
	}
	c.cluster.seeds, c.cluster.clusterID = seeds, cmp.Or(c.cluster.clusterID, id)
	return nil
}
