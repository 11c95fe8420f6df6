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
)

// factorProperty is the replication factor of topics that name none.
const factorProperty = "default.replication.factor"

// replication is how cluster replicate tells of the replication factor.
type replication struct {
	Before int `json:"before"`
	After  int `json:"after"`
}

func (a *app) clusterReplicateCommand() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "replicate FACTOR",
		Short: "Change how many replicas partitions have by default",
		Long: "Replicate changes the replication factor of topics that name none: of new ones, and of all\n" +
			"partitions that have as many replicas as the default was. It is for a cluster that has\n" +
			"grown. It waits until the replicas are there; interrupted or with --wait=false the cluster\n" +
			"goes on by itself.",
		Example: "  leat cluster replicate 3",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("accepts 1 arg, the replication factor, received %d", len(args))
			}
			if n, err := strconv.ParseInt(args[0], 10, 16); err != nil || n < 1 {
				return usagef("%q is not a replication factor", args[0])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait until the replicas are there")
	cmd.RunE = a.does(func(ctx context.Context, args []string) error {
		client, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer client.Close()
		if err := a.replicates(ctx, client); err != nil {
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
		return a.print(r, func(w io.Writer) {
			fmt.Fprintf(w, "the default replication factor is %d, and was %d\n", r.After, r.Before)
		})
	})
	return cmd
}

// replicates returns an error for brokers that are no cluster of leat: another Kafka may take
// the property, and do nothing for the partitions that there are.
func (a *app) replicates(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := a.within(ctx)
	defer cancel()
	brokers, err := kadm.NewClient(client).ListBrokers(ctx)
	if err != nil {
		return err
	}
	told, err := nodeProperties(ctx, client, []string{raftProperty}, brokers.NodeIDs()...)
	for _, properties := range told {
		if properties[raftProperty] != "" {
			return nil
		}
	}
	return hintf(errors.Join(errors.New("the brokers do not change how many replicas partitions have"), err),
		"only a cluster of leat does; \"leat cluster reassign\" moves partitions of any Kafka")
}

// setFactor returns when the replicas are on their way.
func (a *app) setFactor(ctx context.Context, adm *kadm.Client, factor string) (r replication, err error) {
	ctx, cancel := a.within(ctx)
	defer cancel()
	told, err := adm.DescribeBrokerConfigs(ctx)
	if err != nil {
		return r, err
	}
	for _, c := range told {
		if c.Err != nil {
			return r, about(c.Err, c.ErrMessage, "%s", factorProperty)
		}
		for _, p := range c.Configs {
			if p.Key == factorProperty {
				r.Before, _ = strconv.Atoi(p.MaybeValue())
			}
		}
	}
	if r.Before == 0 {
		return r, about(errNoAnswer, "", "%s", factorProperty)
	}
	r.After, _ = strconv.Atoi(factor)
	altered, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: factorProperty, Value: kadm.StringPtr(factor)}})
	if err == nil && len(altered) == 0 {
		err = about(errNoAnswer, "", "%s", factorProperty)
	}
	errs := []error{err}
	for _, o := range altered {
		errs = append(errs, about(o.Err, o.ErrMessage, "%s", factorProperty))
	}
	return r, errors.Join(errs...)
}

// awaitReplicas waits until no partition is under way.
func (a *app) awaitReplicas(ctx context.Context, adm *kadm.Client) error {
	within, cancel := a.within(ctx)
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
