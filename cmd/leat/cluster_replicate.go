package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
)

// factorProperty is the replication factor of topics that do not specify one.
const factorProperty = "default.replication.factor"

// factorChange is the JSON output of cluster replicate.
type factorChange struct {
	Before int `json:"before"`
	After  int `json:"after"`
}

func (a *app) clusterReplicateCommand() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "replicate FACTOR",
		Short: "Change the default replication factor",
		Long: "Replicate changes the default replication factor, for example after the cluster has grown. It\n" +
			"applies to new topics, and to all partitions whose replica count equals the old default. The\n" +
			"command waits for the new replicas; if it is interrupted, or with --wait=false, the change\n" +
			"continues in the background.",
		Example: "  leat cluster replicate 3",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("accepts 1 arg, the replication factor, received %d", len(args))
			}
			if n, err := strconv.ParseInt(args[0], 10, 16); err != nil || n < 1 {
				return cli.Usagef("invalid replication factor %q", args[0])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the new replicas")
	cmd.RunE = a.withConnection(func(ctx context.Context, client *kgo.Client, args []string) error {
		if err := a.checkLeatCluster(ctx, client); err != nil {
			return err
		}
		adm := kadm.NewClient(client)
		r, err := a.setFactor(ctx, adm, args[0])
		if err != nil {
			return err
		}
		if wait {
			if err := a.awaitReplicas(ctx, adm); err != nil {
				return err
			}
		}
		return a.Print(r, func(w io.Writer) {
			fmt.Fprintf(w, "the default replication factor is %d (was %d)\n", r.After, r.Before)
		})
	})
	return cmd
}

// checkLeatCluster returns an error unless the brokers are a leat cluster. Kafka might accept the
// property without changing existing partitions.
func (a *app) checkLeatCluster(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	brokers, err := kadm.NewClient(client).ListBrokers(ctx)
	if err != nil {
		return err
	}
	described, err := nodeProperties(ctx, client, []string{properties.RaftAddress}, brokers.NodeIDs()...)
	for _, values := range described {
		if values[properties.RaftAddress] != "" {
			return nil
		}
	}
	return cli.Hintf(errors.Join(errors.New("the brokers cannot change the replication factor of existing partitions"), err),
		"only a leat cluster can; \"leat cluster reassign\" moves partitions on any Kafka cluster")
}

// setFactor sets the default replication factor. It returns once the reassignments have started.
func (a *app) setFactor(ctx context.Context, adm *kadm.Client, factor string) (r factorChange, err error) {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	described, err := adm.DescribeBrokerConfigs(ctx)
	if err != nil {
		return r, err
	}
	for _, c := range described {
		if c.Err != nil {
			return r, annotate(c.Err, c.ErrMessage, "%s", factorProperty)
		}
		for _, p := range c.Configs {
			if p.Key == factorProperty {
				r.Before, _ = strconv.Atoi(p.MaybeValue())
			}
		}
	}
	if r.Before == 0 {
		return r, annotate(adminclient.ErrNoResult, "", "%s", factorProperty)
	}
	r.After, _ = strconv.Atoi(factor)
	return r, alterBrokerDefault(ctx, adm, factorProperty, factor)
}

// awaitReplicas waits until no partition is being reassigned.
func (a *app) awaitReplicas(ctx context.Context, adm *kadm.Client) error {
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	topics, err := allTopics(within, adm)
	if err != nil {
		return err
	}
	var all []reassignment
	topics.EachPartition(func(p kadm.PartitionDetail) {
		all = append(all, reassignment{Topic: p.Topic, Partition: p.Partition})
	})
	return a.awaitMoves(ctx, adm, all)
}
