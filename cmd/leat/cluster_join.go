package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func (a *app) clusterJoinCommand() *cobra.Command {
	var c serveConfig
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Serve a log as a new node of a cluster",
		Long: "Join is \"leat serve --join\" for whoever knows a broker of the cluster, and not its nodes:\n" +
			"it asks --brokers for the cluster's id and for the addresses that --seeds would have. It\n" +
			"serves until SIGINT or SIGTERM. Replicas move to the new node by themselves; \"leat cluster\n" +
			"status\" shows how many it has.\n\n" +
			"To start the node again, call \"leat serve\" or this with the same flags.",
		Example: "  leat cluster join --brokers h1:9092 --node-id 4 --dir data --listen h4:9092 --raft-listen h4:7001",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().SortFlags = false
	c.addFlags(cmd.Flags())
	hideInherited(cmd, "json", "brokers", "timeout")
	join := a.does(func(ctx context.Context, _ []string) error {
		if len(c.cluster.seeds) == 0 {
			if err := a.findCluster(ctx, &c); err != nil {
				return err
			}
		}
		return a.serve(ctx, &c)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.applyFile(cmd.LocalNonPersistentFlags()); err != nil {
			return err
		}
		c.cluster.join = true
		if _, err := c.cluster.config(&c); err != nil { // before anybody is asked
			return err
		}
		return join(cmd, args)
	}
	return cmd
}

// findCluster asks the brokers which cluster they are, and where its nodes reach each
// other. A cluster with TLS is asked with the node's own certificate.
func (a *app) findCluster(ctx context.Context, c *serveConfig) error {
	a.client.tlsCA, a.client.tlsCert, a.client.tlsKey = c.cluster.tlsCA, c.tls.cert, c.tls.key
	client, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := a.within(ctx)
	defer cancel()
	m, err := kadm.NewClient(client).BrokerMetadata(ctx)
	if err != nil {
		return err
	}
	if len(m.Brokers) == 0 {
		return errNoBrokers
	}
	// The node itself may be in it, when it is started again.
	self := int32(c.cluster.nodeID)
	others := slices.DeleteFunc(m.Brokers.NodeIDs(), func(id int32) bool { return id == self })
	seeds, err := seedsOf(ctx, client, others)
	if err != nil {
		return err
	}
	c.cluster.seeds = seeds
	if c.cluster.clusterID == "" {
		c.cluster.clusterID = m.Cluster
	}
	return nil
}

// errNoNodes is what a Kafka gets that is no cluster of leat.
var errNoNodes = errors.New("the brokers are not nodes that another could join")

// seedsOf returns nodes as --seeds has them.
func seedsOf(ctx context.Context, client *kgo.Client, ids []int32) (seeds []string, err error) {
	told, err := nodeProperties(ctx, client, []string{raftProperty}, ids...)
	for id, properties := range told {
		if addr := properties[raftProperty]; addr != "" {
			seeds = append(seeds, fmt.Sprintf("%d=%s", id, addr))
		}
	}
	if len(seeds) == 0 {
		return nil, hintf(errors.Join(errNoNodes, err), "--brokers has to name nodes of a leat cluster (leat serve --node-id); --seeds names their Raft addresses where the brokers are too old to tell")
	}
	slices.Sort(seeds)
	return seeds, nil
}
