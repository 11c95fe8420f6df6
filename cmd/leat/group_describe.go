package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"
)

// groupsAtOnce bounds the groups that are described concurrently.
const groupsAtOnce = 64

func (a *app) groupDescribeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "describe GROUP...",
		Short:             "Show members, committed offsets and lag of groups",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeGroups,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		groups, errs := make([]*describedGroup, len(names)), make([]error, len(names))
		var all errgroup.Group // so that a group without a coordinator leaves time for the others
		all.SetLimit(groupsAtOnce)
		for i, name := range names {
			all.Go(func() error {
				groups[i], errs[i] = describeGroup(ctx, client, name)
				return nil
			})
		}
		_ = all.Wait() // the errors are in errs
		if groups = slices.DeleteFunc(groups, func(g *describedGroup) bool { return g == nil }); len(groups) == 0 {
			return errors.Join(errs...)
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
	uncommitted := 0
	for _, p := range g.Partitions {
		if p.Committed == nil {
			uncommitted++
		}
		row(w, p.Topic, p.Partition, formatOptional(p.Committed), formatOptional(p.End), formatOptional(p.Lag), cmp.Or(p.Member, "-"))
	}
	if uncommitted > 0 {
		fmt.Fprintf(w, "%d partitions have no committed offset; their lag counts from the log start\n", uncommitted)
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(w)
		row(w, "MEMBER", "CLIENT", "HOST", "PARTITIONS")
	}
	for _, m := range g.Members {
		row(w, m.ID, m.Client, m.Host, len(m.Partitions))
	}
}
