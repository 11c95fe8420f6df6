package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
)

func (a *app) clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Inspect, resize, rebalance, upgrade, back up, restore and recover a cluster",
	}
	cmd.AddCommand(a.clusterStatusCommand(), a.clusterJoinCommand(), a.clusterReplicateCommand(), a.clusterReassignCommand(), a.clusterDrainCommand(), a.clusterRemoveCommand(), a.clusterFinalizeCommand(), a.clusterRecoverCommand(), a.clusterBackupCommand(), a.clusterRestoreCommand())
	return cmd
}

// errNoDrain is returned for brokers that do not support draining.
var errNoDrain = errors.New("the brokers do not support draining")

// nodeArgument validates that the only argument is a node id.
func nodeArgument(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cli.Usagef("accepts 1 arg, the node id, received %d", len(args))
	}
	if n, err := strconv.ParseInt(args[0], 10, 32); err != nil || n < 1 {
		return cli.Usagef("invalid node id %q; see \"leat cluster status\"", args[0])
	}
	return nil
}

// nodeID parses an argument that nodeArgument has validated.
func nodeID(arg string) int32 {
	n, _ := strconv.ParseInt(arg, 10, 32)
	return int32(n)
}

// completeNode completes a single argument with a broker id.
func (a *app) completeNode(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeNames(cmd, args, begun, func(ctx context.Context, adm *kadm.Client) (ids []string, err error) {
		brokers, err := adm.ListBrokers(ctx)
		for _, b := range brokers {
			ids = append(ids, strconv.Itoa(int(b.NodeID)))
		}
		return ids, err
	})
}

// askAny sends req, which any broker can serve or forward, to each broker in turn until one
// responds. Node last is tried last: kgo would route the request to the node that it concerns,
// which may be down.
func askAny(ctx context.Context, client *kgo.Client, last int32, req kmsg.Request) (kmsg.Response, error) {
	brokers, err := listBrokers(ctx, kadm.NewClient(client))
	if err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(slices.Clone(brokers), func(id int32) bool { return id == last })
	if len(ids) < len(brokers) {
		ids = append(ids, last)
	}
	var errs []error
	for _, id := range ids {
		resp, err := client.Broker(int(id)).Request(ctx, req)
		if err == nil {
			return resp, nil
		}
		errs = append(errs, fmt.Errorf("broker %d: %w", id, err))
		if ctx.Err() != nil {
			break
		}
	}
	return nil, errors.Join(errs...)
}

// nodeProperties describes leat-specific properties of nodes. The map holds the reported properties
// by node; the error covers the nodes that are missing from it.
func nodeProperties(ctx context.Context, client *kgo.Client, names []string, ids ...int32) (map[int32]map[string]string, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	resp, err := askAny(ctx, client, ids[0], adminclient.DescribeNodesRequest(names, ids...))
	if err != nil {
		return nil, err
	}
	var errs []error
	described := make(map[int32]map[string]string)
	for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
		id, err := strconv.ParseInt(r.ResourceName, 10, 32)
		if err == nil {
			err = annotate(kerr.ErrorForCode(r.ErrorCode), wire.String(r.ErrorMessage), "node %s", r.ResourceName)
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		described[int32(id)] = adminclient.Values(r.Configs)
	}
	return described, errors.Join(errs...)
}

// nodeStates returns the drain states of nodes. The error covers the nodes that are missing from
// the map, and is errNoDrain if the brokers do not support draining.
func nodeStates(ctx context.Context, client *kgo.Client, ids ...int32) (map[int32]adminclient.DrainState, error) {
	described, err := nodeProperties(ctx, client, adminclient.DrainProperties, ids...)
	errs := []error{err}
	states := make(map[int32]adminclient.DrainState)
	for id, values := range described {
		if s := adminclient.ParseDrainState(values); s.Drains && s.Shards >= 0 {
			states[id] = s
		} else {
			errs = append(errs, cli.Hintf(errNoDrain, "only a leat cluster can drain nodes; \"leat cluster reassign\" moves partitions on any Kafka cluster"))
		}
	}
	return states, errors.Join(errs...)
}

// nodeStateOf returns the drain state of one node.
func (a *app) nodeStateOf(ctx context.Context, client *kgo.Client, node int32) (adminclient.DrainState, error) {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	states, err := nodeStates(ctx, client, node)
	s, ok := states[node]
	if !ok && err == nil {
		err = fmt.Errorf("node %d: %w", node, adminclient.ErrNoResult)
	}
	return s, err
}
