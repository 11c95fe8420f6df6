package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/replication"
)

// JoinBrokers are the brokers of the cluster that "leat cluster join" joins.
type JoinBrokers struct {
	// Has reports whether an address is one of --brokers.
	Has func(addr string) bool
	// Query returns the cluster id, and the Raft addresses of the other nodes. The id is also returned with an error, if it is known.
	Query func(context.Context, JoiningNode) (id string, seeds []string, err error)
}

// JoiningNode is the identity with which a node queries the brokers.
type JoiningNode struct {
	Id          uint64
	CaFile      string
	Cert, Key   tlsfile.PEM
	KeyPassword string
}

func (c *Config) joiningNode() JoiningNode {
	return JoiningNode{Id: c.cluster.nodeID, CaFile: c.cluster.tlsCA, KeyPassword: c.tls.keyPassword,
		Cert: tlsfile.PEM{File: c.tls.Cert, Text: c.tls.certText}, Key: tlsfile.PEM{File: c.tls.Key, Text: c.tls.keyText}}
}

// EnableJoin sets --join, and validates the flags of the node.
func (c *Config) EnableJoin() error {
	c.cluster.join = true
	_, err := c.ClusterConfig()
	return err
}

// RunJoining is run for a node that asks the brokers for its seeds, unless it has some.
func (c *Config) RunJoining(ctx context.Context, p *cli.Process, b JoinBrokers) error {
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
	return c.Run(ctx, p)
}

// openOrJoin opens a node whose config has no seeds. A member starts from its stored peers, and checks
// --brokers on a goroutine of checking, until ctx ends. Any other directory gets its seeds from --brokers.
func (c *Config) openOrJoin(ctx context.Context, b JoinBrokers, cfg leat.Config, checking *sync.WaitGroup) (*leat.Log, error) {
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
	node := *replication.ConfigOf(cfg.Cluster)
	node.ClusterID = c.cluster.clusterID
	node.Seeds, err = parseSeeds(c.cluster.seeds)
	if err != nil {
		return nil, err
	}
	cfg.Cluster = &node
	return leat.Open(ctx, cfg)
}

// checkBrokers returns an error unless --brokers leads to the cluster of a running node.
func (c *Config) checkBrokers(ctx context.Context, b JoinBrokers, log *leat.Log) error {
	info, err := log.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	peers := slices.DeleteFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.ID == info.NodeID })
	id, _, err := b.Query(ctx, c.joiningNode())
	switch {
	case id != "" && id != info.ID:
		return fmt.Errorf("the brokers belong to cluster %q, but the directory belongs to cluster %q", id, info.ID)
	case slices.ContainsFunc(peers, func(n leat.NodeInfo) bool { return b.Has(n.ClientAddr) }):
		return nil // if the query has failed, that member is only down
	}
	return err
}

// findCluster sets the seeds, and the cluster id if there is none, to those of the brokers.
func (c *Config) findCluster(ctx context.Context, b JoinBrokers) error {
	id, seeds, err := b.Query(ctx, c.joiningNode())
	if err != nil {
		return err
	}
	c.cluster.seeds, c.cluster.clusterID = seeds, cmp.Or(c.cluster.clusterID, id)
	return nil
}
