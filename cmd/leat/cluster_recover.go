package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/internal/cluster"
)

func (a *app) clusterRecoverCommand() *cobra.Command {
	var cfg cluster.RecoverConfig
	var lost []uint
	var others []string
	cmd := &cobra.Command{
		Use:   "recover --dir DIR --lost NODES",
		Short: "Go on without a majority whose disks are lost for good",
		Long: "Recover is for a cluster of leat that has lost the disks of half of its nodes or more. It works\n" +
			"in the directory of a node that is left, which must be stopped. It shows what is there, and\n" +
			"--execute lets the cluster go on with it. What only the lost nodes had is gone, and they can\n" +
			"never come back. A copy of the directory is kept beside it.\n\n" +
			"Where fewer are lost the cluster runs, but partitions may stand still that had most of their replicas\n" +
			"there. \"leat cluster status\" names the nodes with their last ones: run it there, on one after the other.\n\n" +
			"If several nodes are left, run it with --json on each, and then with --execute and --others on\n" +
			"each. docs/cluster.md has it step by step, under \"Without a majority\".",
		Example: "  leat cluster recover --dir data --lost 2,3\n  leat cluster recover --dir data --lost 2,3 --execute",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&cfg.Dir, "dir", "", "`directory` of the node")
	cmd.Flags().UintSliceVar(&lost, "lost", nil, "numbers of the `nodes` that never come back")
	cmd.Flags().StringSliceVar(&others, "others", nil, "`files` with what --json has printed on the other nodes that are left")
	cmd.Flags().BoolVar(&cfg.Execute, "execute", false, "do it")
	hideInherited(cmd, "json")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch {
		case cfg.Dir == "":
			return usagef("--dir must name the directory of a node that is left")
		case len(lost) == 0:
			return usagef("--lost must name the nodes that never come back")
		}
		return nil
	}
	cmd.RunE = a.does(func(ctx context.Context, _ []string) error {
		for _, n := range lost {
			cfg.Lost = append(cfg.Lost, uint64(n))
		}
		for _, name := range others {
			b, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			r, err := cluster.ParseRemains(b)
			if err != nil {
				return fmt.Errorf("%s is not what \"leat cluster recover --json\" prints: %w", name, err)
			}
			cfg.Others = append(cfg.Others, r)
		}
		r, err := cluster.Recover(ctx, cfg)
		var majority *cluster.MajorityError
		var missing *cluster.OthersError
		switch {
		case errors.As(err, &majority) && len(majority.Next) > 0:
			return hintf(err, "start this node, and run this on node %d", majority.Next[0])
		case errors.As(err, &majority):
			return hintf(err, "then \"leat cluster drain %[1]d\" and \"leat cluster remove %[1]d\" take out a node that does not come back", majority.Lost[0])
		case errors.As(err, &missing):
			return hintf(err, "run this there with --json and without --execute, and name the files that it prints with --others")
		case err != nil:
			return err
		}
		return a.printRecovery(r, time.Now())
	})
	return cmd
}

// printRecovery tells people of what is left, and of what was done.
func (a *app) printRecovery(r *cluster.Recovery, now time.Time) error {
	return a.print(r, func(w io.Writer) { writeRecovery(w, r, now) })
}

func writeRecovery(w io.Writer, r *cluster.Recovery, now time.Time) {
	if r.Copy != "" {
		fmt.Fprintf(w, "node %d goes on without %s\n", r.Node, cluster.NodeList(r.Lost))
		if r.Runs {
			fmt.Fprintln(w, "start it; its partitions take writes again once the cluster has agreed, which may take some seconds")
			if len(r.Next) > 0 {
				fmt.Fprintf(w, "then do the same on %s, one after the other\n", cluster.NodeList(r.Next))
			}
		} else if r.First != r.Node {
			fmt.Fprintf(w, "start node %d first, then this one\n", r.First)
		} else {
			fmt.Fprintln(w, "start it, then add others with empty directories and new numbers")
		}
		fmt.Fprintf(w, "the directory as it was is in %s\n", r.Copy)
		return
	}
	row(w, "SHARD", "RECORDS", "NEWEST RECORD", "PARTITIONS")
	for _, s := range r.Shards {
		if len(s.Partitions) == 0 {
			continue
		}
		records, newest := int64(0), int64(-1)
		for _, p := range s.Partitions {
			records, newest = records+p.Records, max(newest, p.NewestMs)
		}
		row(w, s.Shard, records, when(newest, now), partitionNames(s.Partitions))
	}
	fmt.Fprintf(w, "\nWhat was acknowledged after these times may be missing, on %s.\n", cluster.NodeList(r.Lost))
	if len(r.Gone) > 0 {
		fmt.Fprintf(w, "No replica is left of %s.\n", partitionNames(r.Gone))
	}
	if len(r.Anew) > 0 {
		fmt.Fprintf(w, "Without any record begin again %s.\n", partitionNames(r.Anew))
	}
	if len(r.Several) > 0 {
		fmt.Fprintf(w, "More than one replica is left of %s, and none goes on: read them with a consumer of the library, and delete the topics.\n", partitionNames(r.Several))
	}
	if len(r.Next) > 0 {
		fmt.Fprintf(w, "The last replicas of other partitions are on %s: run this there next.\n", cluster.NodeList(r.Next))
	}
	if r.First == 0 {
		is := "is"
		if len(r.Left) > 1 {
			is = "are"
		}
		fmt.Fprintf(w, "N%s %s left too, and may have more: run this there as well.\n", cluster.NodeList(r.Left)[1:], is)
	}
	fmt.Fprintln(w, "Nothing has been changed. --execute goes on with this; what is missing stays so.")
}

// when tells a time in ms and how long ago that is; -1 is none.
func when(ms int64, now time.Time) string {
	if ms < 0 {
		return "-"
	}
	t := time.UnixMilli(ms)
	age := now.Sub(t).Round(time.Second).String()
	if now.Sub(t) >= time.Hour {
		age = strings.TrimSuffix(now.Sub(t).Round(time.Minute).String(), "0s")
	}
	return fmt.Sprintf("%s (%s ago)", t.Format(time.DateTime), age)
}

// partitionNames names partitions by topic: "orders 0,2; payments 1".
func partitionNames(all []cluster.RemainingPartition) string {
	all = slices.SortedFunc(slices.Values(all), func(a, b cluster.RemainingPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	var s strings.Builder
	for i, p := range all {
		switch {
		case i == 0:
			fmt.Fprintf(&s, "%s %d", p.Topic, p.Partition)
		case all[i-1].Topic != p.Topic:
			fmt.Fprintf(&s, "; %s %d", p.Topic, p.Partition)
		default:
			fmt.Fprintf(&s, ",%d", p.Partition)
		}
	}
	return s.String()
}
