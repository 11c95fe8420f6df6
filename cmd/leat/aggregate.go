package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

func (a *app) aggregateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "aggregate",
		Aliases: []string{"aggregates"},
		Short:   "List and delete aggregates, the tables that programs derive from topics",
		Long:    "The rows of version 1 of the aggregate NAME are in the table NAME.v1, which \"leat table scan\" reads.",
	}
	cmd.AddCommand(a.aggregateListCommand(), a.aggregateDeleteCommand())
	return cmd
}

// aggregates is adminclient.Aggregates for all topics.
func (a *app) aggregates(ctx context.Context, client *kgo.Client) ([]aggregatestate.Status, error) {
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	return adminclient.Aggregates(ctx, client, metadata.Topics, a.client.timeout)
}

func (a *app) aggregateListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the versions of aggregates with their state, lag and failure", Args: cobra.NoArgs}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		all, unknown := a.aggregates(ctx, client)
		if len(all) == 0 && unknown != nil {
			return unknown
		}
		a.warn(adminclient.AskVisibility(ctx, client).Topics)
		count := func(n int64) any {
			if n < 0 {
				return "unknown"
			}
			return n
		}
		return cmp.Or(a.Print(cli.NonNil(all), func(w io.Writer) {
			row(w, "AGGREGATE", "VERSION", "SOURCE", "STATE", "PROCESSES", "LAG", "SKIPPED", "LATE", "FAILURE")
			for _, s := range all {
				row(w, s.Name, s.Version, s.Source, s.State(), count(int64(s.Processes)), count(s.Lag), s.Skipped, s.Late, cmp.Or(s.Failure, "-"))
			}
		}), unknown)
	})
	return cmd
}

func (a *app) aggregateDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete NAME",
		Aliases: []string{"rm"},
		Short:   "Delete an aggregate, or some of its versions",
		Long: "Delete also deletes totals that the source cannot rebuild. It does not change the source, and fails while a process\n" +
			"has one of the versions open.",
		Example: "  leat aggregate delete usage --version 1\n  leat aggregate delete usage.v1",
		Args:    cobra.ExactArgs(1),
	}
	versions := cmd.Flags().IntSlice("version", nil, "delete only these `versions` (default: all)")
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, args []string) error {
		tables, err := adminclient.DeleteAggregate(ctx, client, args[0], *versions, a.client.timeout)
		if name, version := aggregatestate.ParseTable(args[0]); errors.Is(err, adminclient.ErrNoAggregate) && name != "" && len(*versions) == 0 {
			tables, err = adminclient.DeleteAggregate(ctx, client, name, []int{version}, a.client.timeout) // as alerts name it
		}
		err = annotate(err, "", "aggregate %q", args[0])
		if errors.Is(err, adminclient.ErrNoAggregate) {
			err = cli.Hintf(err, `"leat aggregate list" shows the names and the versions`)
		}
		if len(tables) == 0 {
			return err
		}
		var done []deletedTopic
		for _, table := range tables {
			done = append(done, deletedTopic{table, true})
		}
		return errors.Join(err, a.Print(done, func(w io.Writer) {
			for _, table := range tables {
				row(w, "deleted "+table)
			}
		}))
	})
	return cmd
}

// addAggregateLag gives the group that elects the writer of an aggregate the lag of that aggregate. It has none of its own.
func (a *app) addAggregateLag(ctx context.Context, client *kgo.Client, g *describedGroup) error {
	if name, _ := aggregatestate.ParseTable(g.Group); name == "" || len(g.Partitions) > 0 {
		return nil
	}
	all, unknown := a.aggregates(ctx, client)
	i := slices.IndexFunc(all, func(s aggregatestate.Status) bool { return s.Table() == g.Group })
	if i >= 0 {
		g.Lag, g.Aggregate = all[i].Lag, all[i].Name
	} else if unknown != nil {
		g.Lag = -1
	}
	if g.Lag < 0 {
		return unknown
	}
	return nil
}
