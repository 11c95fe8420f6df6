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

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
)

func (a *app) clusterJoinCommand() *cobra.Command {
	var c serve.Config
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
	c.AddFlagsTo(cmd)
	join := a.runE(func(ctx context.Context, _ []string) error {
		has := func(addr string) bool { return slices.Contains(a.client.brokers, addr) }
		return c.RunJoining(ctx, &a.Process, serve.JoinBrokers{Has: has, Query: a.queryCluster})
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.Configure(cmd.LocalNonPersistentFlags(), a.Getenv); err != nil {
			return err
		}
		if err := c.EnableJoin(); err != nil { // validate the flags before connecting
			return err
		}
		return join(cmd, args)
	}
	return cmd
}

// queryCluster queries the brokers for the cluster id and the Raft addresses. With TLS it presents
// the node's own certificate. The id is also returned with an error, if it is known.
func (a *app) queryCluster(ctx context.Context, node serve.JoiningNode) (id string, seeds []string, err error) {
	t := &a.client.tlsFiles
	t.CA.File = cmp.Or(t.CA.File, node.CaFile)
	t.Cert, t.Key, t.KeyPassword = node.Cert, node.Key, node.KeyPassword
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
		return "", nil, adminclient.ErrNoBrokers
	}
	// After a restart the list may include this node.
	self := int32(node.Id)
	others := slices.DeleteFunc(m.Brokers.NodeIDs(), func(id int32) bool { return id == self })
	if len(others) == 0 {
		return m.Cluster, nil, cli.Hintf(fmt.Errorf("the only broker has this node's id, %d", self), "give this node an unused --node-id")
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
		return nil, cli.Hintf(errors.Join(errNoNodes, err), "--brokers must name nodes of a leat cluster (leat serve --node-id); if they are too old to report "+
			"their Raft addresses, pass those with --seeds")
	}
	slices.Sort(seeds)
	return seeds, nil
}
