package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/wire/properties"
)

func (a *app) clusterJoinCommand() *cobra.Command {
	var c serveConfig
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Start a new node and add it to a cluster",
		Long: "Join is like \"leat serve --join\", but needs only a client address of the cluster. It queries\n" +
			"--brokers for the cluster id and the Raft addresses that --seeds would list. It serves until\n" +
			"SIGINT or SIGTERM. Replicas move to the new node automatically; \"leat cluster status\" shows\n" +
			"how many replicas the node has.\n\n" +
			"The global flags, such as --user, apply only to that query. With TLS the query presents --tls-cert, and\n" +
			"trusts --tls-ca or else --raft-tls-ca.\n\n" +
			"To restart the node, repeat this command, or run \"leat serve\" without the global flags. Both commands start\n" +
			"from the peers that the directory has stored, and need no broker.",
		Example: "  leat cluster join --brokers h1:9092 --node-id 4 --dir data --listen h4:9092 --raft-listen h4:7001",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().SortFlags = false
	c.addFlags(cmd.Flags())
	groupFlags(cmd, serveFlagGroups)
	join := a.runE(func(ctx context.Context, _ []string) error {
		switch {
		case len(c.cluster.seeds) > 0:
		case c.check: // does not open the directory
			if err := a.findCluster(ctx, &c); err != nil {
				return err
			}
		default:
			var checking sync.WaitGroup
			defer checking.Wait() // serve cancels the context of open
			c.cluster.open = func(ctx context.Context, cfg leat.Config) (*leat.Log, error) {
				return a.openOrJoin(ctx, &c, cfg, &checking)
			}
		}
		return a.serve(ctx, &c)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.configure(cmd.LocalNonPersistentFlags(), a.getenv); err != nil {
			return err
		}
		c.cluster.join = true
		if _, err := c.cluster.config(&c); err != nil { // validate the flags before connecting
			return err
		}
		return join(cmd, args)
	}
	return cmd
}

// openOrJoin opens a node whose config has no seeds. A member starts from its stored peers, and checks
// --brokers on a goroutine of checking, until ctx ends. Any other directory gets its seeds from --brokers.
func (a *app) openOrJoin(ctx context.Context, c *serveConfig, cfg leat.Config, checking *sync.WaitGroup) (*leat.Log, error) {
	log, err := leat.Open(ctx, cfg)
	if err == nil {
		checking.Go(func() {
			if err := a.checkBrokers(ctx, c, log); err != nil && ctx.Err() == nil {
				cfg.Logger.Warn("--brokers would mislead this node if its directory were empty; set it to the current members", "err", err)
			}
		})
		return log, nil
	}
	if bad, ok := errors.AsType[*leat.ConfigError](err); !ok || bad.Property != "Cluster.Seeds" {
		return nil, err
	}
	if err := a.findCluster(ctx, c); err != nil {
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
func (a *app) checkBrokers(ctx context.Context, c *serveConfig, log *leat.Log) error {
	info, err := log.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	peers := slices.DeleteFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.ID == info.NodeID })
	id, _, err := a.queryCluster(ctx, c)
	switch {
	case id != "" && id != info.ID:
		return fmt.Errorf("the brokers belong to cluster %q, but the directory belongs to cluster %q", id, info.ID)
	case slices.ContainsFunc(peers, func(n leat.NodeInfo) bool { return slices.Contains(a.client.brokers, n.ClientAddr) }):
		return nil // if the query has failed, that member is only down
	}
	return err
}

// findCluster sets the seeds, and the cluster id if there is none, to those of the brokers.
func (a *app) findCluster(ctx context.Context, c *serveConfig) error {
	id, seeds, err := a.queryCluster(ctx, c)
	if err != nil {
		return err
	}
	c.cluster.seeds, c.cluster.clusterID = seeds, cmp.Or(c.cluster.clusterID, id)
	return nil
}

// queryCluster queries the brokers for the cluster id and the Raft addresses. With TLS it presents
// the node's own certificate. The id is also returned with an error, if it is known.
func (a *app) queryCluster(ctx context.Context, c *serveConfig) (id string, seeds []string, err error) {
	t := &a.client.tlsFiles
	t.CA.File = cmp.Or(t.CA.File, c.cluster.tlsCA)
	t.Cert, t.Key = tlsfile.PEM{File: c.tls.cert, Text: c.tls.certText}, tlsfile.PEM{File: c.tls.key, Text: c.tls.keyText}
	t.KeyPassword = c.tls.keyPassword
	client, err := a.connect(ctx)
	if err != nil {
		return "", nil, err
	}
	defer client.Close()
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	m, err := kadm.NewClient(client).BrokerMetadata(ctx)
	if err != nil {
		return "", nil, err
	}
	if len(m.Brokers) == 0 {
		return "", nil, admin.ErrNoBrokers
	}
	// After a restart the list may include this node.
	self := int32(c.cluster.nodeID)
	others := slices.DeleteFunc(m.Brokers.NodeIDs(), func(id int32) bool { return id == self })
	if len(others) == 0 {
		return m.Cluster, nil, hintf(fmt.Errorf("the only broker has this node's id, %d", self), "give this node an unused --node-id")
	}
	seeds, err = seedsOf(ctx, client, others)
	return m.Cluster, seeds, err
}

// errNoNodes is returned for brokers that are not a leat cluster.
var errNoNodes = errors.New("the brokers are not a leat cluster that a node can join")

// seedsOf returns the Raft addresses of nodes in the format of --seeds.
func seedsOf(ctx context.Context, client *kgo.Client, ids []int32) (seeds []string, err error) {
	described, err := nodeProperties(ctx, client, []string{properties.RaftAddress}, ids...)
	for id, values := range described {
		if addr := values[properties.RaftAddress]; addr != "" {
			seeds = append(seeds, fmt.Sprintf("%d=%s", id, addr))
		}
	}
	if len(seeds) == 0 {
		return nil, hintf(errors.Join(errNoNodes, err), "--brokers must name nodes of a leat cluster (leat serve --node-id); if they are too old to report "+
			"their Raft addresses, pass those with --seeds")
	}
	slices.Sort(seeds)
	return seeds, nil
}
