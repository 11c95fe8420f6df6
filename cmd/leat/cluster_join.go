package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/wire/properties"
)

func (a *app) clusterJoinCommand() *cobra.Command {
	var c serveConfig
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Start a new node and add it to a cluster",
		Long: "Join is \"leat serve --join\" for when only a client address of the cluster is known: it queries\n" +
			"--brokers for the cluster id and the Raft addresses that --seeds would list. It serves until\n" +
			"SIGINT or SIGTERM. Replicas move to the new node automatically; \"leat cluster status\" shows\n" +
			"how many it has.\n\n" +
			"The global flags, such as --user, apply only to that query. With TLS it presents --tls-cert, and\n" +
			"trusts --tls-ca or else --raft-tls-ca.\n\n" +
			"To restart the node, run \"leat serve\" or this command with the same flags.",
		Example: "  leat cluster join --brokers h1:9092 --node-id 4 --dir data --listen h4:9092 --raft-listen h4:7001",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().SortFlags = false
	c.addFlags(cmd.Flags())
	join := a.runE(func(ctx context.Context, _ []string) error {
		if len(c.cluster.seeds) == 0 {
			if err := a.findCluster(ctx, &c); err != nil {
				return err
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

// findCluster queries the brokers for the cluster id and the Raft addresses. With TLS it presents
// the node's own certificate.
func (a *app) findCluster(ctx context.Context, c *serveConfig) error {
	t := &a.client.tlsFiles
	t.CA.File = cmp.Or(t.CA.File, c.cluster.tlsCA)
	t.Cert, t.Key = tlsfile.PEM{File: c.tls.cert, Text: c.tls.certText}, tlsfile.PEM{File: c.tls.key, Text: c.tls.keyText}
	t.KeyPassword = c.tls.keyPassword
	client, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	m, err := kadm.NewClient(client).BrokerMetadata(ctx)
	if err != nil {
		return err
	}
	if len(m.Brokers) == 0 {
		return admin.ErrNoBrokers
	}
	// After a restart the list may include this node.
	self := int32(c.cluster.nodeID)
	others := slices.DeleteFunc(m.Brokers.NodeIDs(), func(id int32) bool { return id == self })
	seeds, err := seedsOf(ctx, client, others)
	if err != nil {
		return err
	}
	c.cluster.seeds = seeds
	c.cluster.clusterID = cmp.Or(c.cluster.clusterID, m.Cluster)
	return nil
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
