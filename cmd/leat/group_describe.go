package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

func (a *app) groupDescribeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "describe GROUP...",
		Short:             "Show members, committed offsets and lag of groups",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeGroups,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		var groups []*describedGroup
		var errs []error
		for _, name := range names {
			g, err := describeGroup(ctx, client, name)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			groups = append(groups, g)
		}
		if groups == nil || ctx.Err() != nil {
			return cmp.Or(errors.Join(errs...), ctx.Err())
		}
		err := a.print(groups, func(w io.Writer) {
			for i, g := range groups {
				if i > 0 {
					fmt.Fprintln(w)
				}
				g.write(w)
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}

func (g *describedGroup) write(w io.Writer) {
	lag := fmt.Sprint(g.Lag)
	if g.LagUnknown > 0 {
		lag = fmt.Sprintf("at least %d (unknown for %d partitions)", g.Lag, g.LagUnknown)
	}
	fmt.Fprintf(w, "%s: %s (%s), %d members, lag %s, coordinator %d\n", printable(g.Group), printable(g.State), g.Type, len(g.Members), lag, g.Coordinator)
	if len(g.Partitions) > 0 {
		fmt.Fprintln(w)
		row(w, "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER")
	}
	for _, p := range g.Partitions {
		row(w, p.Topic, p.Partition, formatOptional(p.Committed), formatOptional(p.End), formatOptional(p.Lag), cmp.Or(p.Member, "-"))
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(w)
		row(w, "MEMBER", "CLIENT", "HOST", "PARTITIONS")
	}
	for _, m := range g.Members {
		row(w, m.ID, m.Client, m.Host, len(m.Partitions))
	}
}
