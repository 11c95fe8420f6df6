package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/textfile"
	"github.com/leatlog/leat/internal/cluster/recovery"
)

// recoveryReportBytesMax bounds a file of --others, which has about 200 bytes for each partition.
const recoveryReportBytesMax = 64 << 20

func (a *app) clusterRecoverCommand() *cobra.Command {
	var cfg recovery.Config
	var lost []uint
	var others []string
	var keys settings.KeyFile
	cmd := &cobra.Command{
		Use:   "recover --dir DIR --lost NODES",
		Short: "Recover from permanent quorum loss (may lose data)",
		Long: "Recover is for a leat cluster that has lost the disks of half of its nodes or more. It operates on\n" +
			"the data directory of a surviving node, which must be stopped. It reports the surviving data.\n" +
			"With --execute, it removes the lost nodes from the cluster, and keeps a copy of the directory next to\n" +
			"the original. Data that only the lost nodes had is gone, and those nodes can never rejoin.\n\n" +
			"If fewer nodes are lost, the cluster runs, but partitions that lost most of their replicas may be\n" +
			"unavailable. \"leat cluster status\" names the nodes with their last replicas: run recover on\n" +
			"those nodes, one at a time.\n\n" +
			"If several nodes survive, first run recover with --json on each node, and save the reports. Then run it\n" +
			"on each node with --execute, and pass the other nodes' reports in --others.\n" +
			"See \"Recovering from quorum loss\" in the manual for the steps.",
		Example: "  leat cluster recover --dir data --lost 2,3\n  leat cluster recover --dir data --lost 2,3 --execute",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&cfg.Dir, "dir", "", "data `directory` of the surviving node")
	a.addDirKeyFlag(cmd.Flags(), &keys, "--dir")
	cmd.Flags().UintSliceVar(&lost, "lost", nil, "ids of the permanently lost `nodes`")
	cmd.Flags().StringSliceVar(&others, "others", nil, "`files` with the --json output of the other surviving nodes")
	cmd.Flags().BoolVar(&cfg.Execute, "execute", false, "perform the recovery")
	cli.HideInherited(cmd, "json")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		a.warnOfClientFlags(cmd, "--dir")
		switch {
		case cfg.Dir == "":
			return cli.Usagef("--dir must name the data directory of a surviving node")
		case len(lost) == 0:
			return cli.Usagef("--lost must list the permanently lost nodes")
		}
		return nil
	}
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) (err error) {
		cfg.Keys, err = keys.Read()
		if err != nil {
			return err
		}
		for _, n := range lost {
			cfg.Lost = append(cfg.Lost, uint64(n))
		}
		for _, name := range others {
			b, err := textfile.Read(name, recoveryReportBytesMax)
			if err != nil {
				return err
			}
			r, err := recovery.ParseRemains(b)
			if err != nil {
				return fmt.Errorf("%s is not the output of \"leat cluster recover --json\": %w", name, err)
			}
			cfg.Others = append(cfg.Others, r)
		}
		r, err := recovery.Recover(ctx, cfg)
		var majority *recovery.MajorityError
		var missing *recovery.OthersError
		switch {
		case errors.As(err, &majority) && len(majority.Next) > 0:
			return cli.Hintf(err, "start this node, and run this command on node %d", majority.Next[0])
		case errors.As(err, &majority):
			return cli.Hintf(err, "then remove a lost node with \"leat cluster drain %[1]d\" and \"leat cluster remove %[1]d\"", majority.Lost[0])
		case errors.As(err, &missing):
			return cli.Hintf(err, "run this command on those nodes with --json and without --execute, and pass the output files with --others")
		case err != nil:
			return err
		}
		return a.Print(r, func(w io.Writer) { writeRecovery(w, r, time.Now()) })
	})
	return cmd
}

func writeRecovery(w io.Writer, r *recovery.Report, now time.Time) {
	if r.Copy != "" {
		fmt.Fprintf(w, "node %d was reconfigured without %s\n", r.Node, recovery.NodeList(r.Lost))
		if r.Runs {
			fmt.Fprintln(w, "start this node; its partitions accept writes once the cluster has applied the change, which may "+
				"take a few seconds")
			if len(r.Next) > 0 {
				fmt.Fprintf(w, "then repeat this on %s, one at a time\n", recovery.NodeList(r.Next))
			}
		} else if r.First != r.Node {
			fmt.Fprintf(w, "start node %d first, then this one\n", r.First)
		} else {
			fmt.Fprintln(w, "start this node, then add nodes with empty directories and new ids")
		}
		fmt.Fprintf(w, "a copy of the original directory is in %s\n", r.Copy)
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
		row(w, s.Shard, records, formatTimestamp(newest, now), partitionNames(s.Partitions))
	}
	fmt.Fprintf(w, "\nRecords acknowledged after these times may have been lost with %s.\n", recovery.NodeList(r.Lost))
	if len(r.LostPartitions) > 0 {
		fmt.Fprintf(w, "No replica survives of %s.\n", partitionNames(r.LostPartitions))
	}
	if len(r.EmptiedPartitions) > 0 {
		fmt.Fprintf(w, "These partitions restart empty: %s.\n", partitionNames(r.EmptiedPartitions))
	}
	if len(r.Several) > 0 {
		fmt.Fprintf(w, "Several replicas survive of %s, and these partitions cannot be recovered: read them with a library "+
			"consumer, and delete the topics.\n", partitionNames(r.Several))
	}
	if len(r.Next) > 0 {
		fmt.Fprintf(w, "The last replicas of other partitions are on %s: run this command there next.\n", recovery.NodeList(r.Next))
	}
	if r.First == 0 {
		is := "is"
		if len(r.Left) > 1 {
			is = "are"
		}
		fmt.Fprintf(w, "N%s %s also among the survivors and may have more data: run this command there as well.\n", recovery.NodeList(r.Left)[1:], is)
	}
	fmt.Fprintln(w, "Nothing was changed. --execute recovers with this data; missing records are lost permanently.")
}

// formatTimestamp formats a Unix time in milliseconds with its age. A negative time means none.
func formatTimestamp(ms int64, now time.Time) string {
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

// partitionNames formats partitions grouped by topic: "orders 0,2; payments 1".
func partitionNames(all []recovery.RemainingPartition) string {
	all = slices.SortedFunc(slices.Values(all), func(a, b recovery.RemainingPartition) int {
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

// warnOfClientFlags is for a command that works on a directory or a bucket, and connects to no broker.
func (a *app) warnOfClientFlags(cmd *cobra.Command, subject string) {
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed && f.Name != "json" {
			fmt.Fprintf(a.Stderr, "warning: --%s is a client flag and does not apply to %s, which works on %s\n", f.Name, cmd.Name(), subject)
		}
	})
}
