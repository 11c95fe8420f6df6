package main

import (
	"cmp"
	"context"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

func (a *app) aggregateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "aggregate",
		Aliases: []string{"aggregates"},
		Short:   "List aggregates, the tables that programs derive from topics",
		Long: "The rows of version 1 of the aggregate NAME are in the table NAME.v1, which \"leat table scan\" reads.\n" +
			"If that topic is deleted, it is built again from the records that the source still has.",
	}
	list := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the versions of aggregates with their state, lag and failure", Args: cobra.NoArgs}
	list.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
		if err != nil {
			return err
		}
		all, unknown := adminclient.Aggregates(ctx, client, metadata.Topics, a.client.timeout)
		count := func(n int64) any {
			if n < 0 {
				return "unknown"
			}
			return n
		}
		return cmp.Or(a.Print(cli.NonNil(all), func(w io.Writer) {
			row(w, "AGGREGATE", "VERSION", "SOURCE", "STATE", "PROCESSES", "LAG", "SKIPPED", "FAILURE")
			for _, s := range all {
				row(w, s.Name, s.Version, s.Source, s.State(), count(int64(s.Processes)), count(s.Lag), s.Skipped, cmp.Or(s.Failure, "-"))
			}
		}), unknown)
	})
	cmd.AddCommand(list)
	return cmd
}
