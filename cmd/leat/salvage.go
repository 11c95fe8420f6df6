package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/replication"
)

// errLossNotAccepted ends a dry run that has found a loss, so that a script can tell it from one that has not.
var errLossNotAccepted = errors.New("the directory has lost data")

func (a *app) salvageCommand() *cobra.Command {
	var d directory
	var what leat.SalvageConfig
	cmd := &cobra.Command{
		Use:   "salvage --dir DIR",
		Short: "Report what a damaged directory has lost, and accept the loss",
		Long: "Salvage works on the data directory of a stopped Log or cluster node. It lists the records, committed\n" +
			"offsets and queue state that damaged files have lost, and exits with status 1 if there are any.\n\n" +
			"With --execute, it accepts that loss: consumers skip the lost offsets, groups continue from earlier\n" +
			"offsets, and queues run their jobs again. In a cluster it changes only the shards without another\n" +
			"replica, because the cluster replaces the others.\n\n" +
			"A start repairs by itself whatever can be repaired without a loss. Run salvage as the user that owns the directory.",
		Example: "  leat salvage --dir data\n  leat salvage --dir data --execute",
		Args:    cobra.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&d.path, "dir", "", "data `directory` of the stopped Log or node")
	a.addDirKeyFlag(f, &d.keys, "--dir")
	f.StringVar(&d.bucket, "dir-bucket", "", "`URL` of the bucket with the tiered records, which salvage may need to read")
	f.StringVar(&d.keyFile, "dir-bucket-key-file", "", "`file` with the encryption keys of --dir-bucket")
	f.BoolVar(&what.Execute, "execute", false, "accept the loss")
	f.BoolVar(&what.Full, "full", false, "read every file, not only those recorded as damaged; implied if none is recorded")
	cli.HideInherited(cmd, "json")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		a.warnOfClientFlags(cmd, "--dir")
		if d.path == "" {
			return cli.Usagef("--dir must name the data directory of a stopped Log")
		}
		return d.validate(f)
	}
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error { return a.salvage(ctx, &d, what) })
	return cmd
}

func (a *app) salvage(ctx context.Context, d *directory, what leat.SalvageConfig) error {
	keys, err := serve.KeySource(d.keys)
	if err != nil {
		return err
	}
	cfg := leat.Config{Dir: d.path, Encryption: keys, Logger: slog.New(slog.NewTextHandler(cli.EscapingWriter{W: a.Stderr}, nil))}
	cfg.Cluster = new(replication.Config) // in case the directory is that of a node
	if d.bucket != "" {
		b, release, err := serve.OpenBucket("--dir-bucket", d.bucket, settings.KeyFile(d.keyFile))
		if err != nil {
			return err
		}
		defer release()
		cfg.Remote = &leat.RemoteConfig{Bucket: b, AllowUnencrypted: true} // Salvage uploads nothing
	}
	found, err := leat.Salvage(ctx, cfg, what)
	switch {
	case errors.Is(err, leat.ErrLocked):
		return cli.Hintf(err, "stop the Log or node first")
	case errors.Is(err, leat.ErrRemote) && d.bucket == "":
		return cli.Hintf(err, "the directory has tiered records: set --dir-bucket")
	case err != nil:
		return err
	}
	r := newSalvaged(found, what.Execute)
	if err := a.Print(r, func(w io.Writer) { r.write(w, d.path) }); err != nil || !r.Loss || r.Executed {
		return err
	}
	return cli.Hintf(errLossNotAccepted, "restore a backup of a time before the damage, or accept the loss by repeating this command with --execute")
}

// salvaged is the output of salvage.
type salvaged struct {
	Loss     bool          `json:"loss"`
	Executed bool          `json:"executed"`
	Files    []string      `json:"files"`
	Records  []lostRecords `json:"records"`
	Groups   []string      `json:"groups"`
	Queues   []lostQueue   `json:"queues"`
	Replicas []lostReplica `json:"replicas"`
}

type lostRecords struct {
	Topic     string      `json:"topic"`
	Partition int32       `json:"partition"`
	Offset    leat.Offset `json:"offset"`
	Next      leat.Offset `json:"next"`
	Count     int64       `json:"count"`
}

type lostQueue struct {
	Queue     string `json:"queue"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

type lostReplica struct {
	Shard      uint64          `json:"shard"`
	Partitions []lostPartition `json:"partitions"`
	Only       bool            `json:"only"`
}

type lostPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

func newSalvaged(found leat.SalvageReport, executed bool) *salvaged {
	r := &salvaged{Loss: len(found.Records)+len(found.Queues) > 0, Executed: executed, Files: append([]string{}, found.Files...),
		Records: []lostRecords{}, Groups: append([]string{}, found.Groups...), Queues: []lostQueue{}, Replicas: []lostReplica{}}
	for _, x := range found.Records {
		r.Records = append(r.Records, lostRecords(x))
	}
	for _, x := range found.Queues {
		r.Queues = append(r.Queues, lostQueue(x))
	}
	for _, x := range found.Replicas {
		replica := lostReplica{Shard: x.Shard, Partitions: []lostPartition{}, Only: x.Only}
		for _, p := range x.Partitions {
			replica.Partitions = append(replica.Partitions, lostPartition(p))
		}
		r.Replicas, r.Loss = append(r.Replicas, replica), r.Loss || x.Only
	}
	return r
}

func (r *salvaged) write(w io.Writer, dir string) {
	if len(r.Files) > 0 {
		fmt.Fprintf(w, "Damaged files: %s\n\n", strings.Join(r.Files, ", "))
	}
	r.writeRecords(w)
	if len(r.Groups) > 0 {
		fmt.Fprintln(w, "Groups whose committed offsets may go back, and queues that may show no jobs until a worker starts:")
		for _, group := range r.Groups {
			row(w, group)
		}
		fmt.Fprintln(w)
	}
	if len(r.Queues) > 0 {
		fmt.Fprintln(w, "Queues that have lost their state, and run the jobs in these partitions again:")
		row(w, "QUEUE", "TOPIC", "PARTITION")
		for _, q := range r.Queues {
			row(w, q.Queue, q.Topic, q.Partition)
		}
		fmt.Fprintln(w)
	}
	r.writeReplicas(w)
	switch {
	case r.Loss && r.Executed:
		fmt.Fprintln(w, "The loss was accepted. Check the disk, then start the Log.")
	case r.Loss:
		fmt.Fprintln(w, "Nothing was changed.")
	case len(r.Files) > 0 && !r.Executed:
		fmt.Fprintln(w, "There is no loss to accept. Repeat this command with --execute to repair the files.")
	case len(r.Files)+len(r.Replicas) > 0:
		fmt.Fprintln(w, "There is no loss to accept. Check the disk, then start the Log.")
	default:
		fmt.Fprintln(w, "No loss was found.")
	}
	if r.Executed && len(r.Files) > 0 {
		fmt.Fprintf(w, "What is left of the damaged files is in %s, and can be deleted.\n", filepath.Join(dir, salvage.KeptDir))
	}
}

// internalLosses explains the lost records of internal topics.
var internalLosses = [][2]string{
	{engine.OffsetsTopic, "committed offsets. A group that has lost all its commits starts like a new group"},
	{engine.TransactionsTopic, "the state of Kafka transactions. A transaction in progress may be aborted in some partitions only"},
	{access.SchedulesTopic, "the schedules. Check them with \"leat queue schedule list\""},
}

func (r *salvaged) writeRecords(w io.Writer) {
	if len(r.Records) == 0 {
		return
	}
	fmt.Fprintln(w, "Lost records, which consumers skip once the loss is accepted:")
	row(w, "TOPIC", "PARTITION", "FIRST OFFSET", "LAST OFFSET", "RECORDS")
	for _, x := range r.Records {
		row(w, x.Topic, x.Partition, x.Offset, x.Next-1, x.Count)
	}
	if slices.ContainsFunc(r.Records, func(x lostRecords) bool { return x.Count < int64(x.Next-x.Offset) }) {
		fmt.Fprintln(w, "The other offsets are markers, were removed earlier, or are restored from the rows of a table.")
	}
	for _, note := range internalLosses {
		if slices.ContainsFunc(r.Records, func(x lostRecords) bool { return x.Topic == note[0] }) {
			fmt.Fprintf(w, "%s holds %s.\n", note[0], note[1])
		}
	}
	fmt.Fprintln(w)
}

func (r *salvaged) writeReplicas(w io.Writer) {
	if len(r.Replicas) == 0 {
		return
	}
	fmt.Fprintln(w, "Damaged replicas:")
	row(w, "SHARD", "OUTCOME", "PARTITIONS")
	for _, x := range r.Replicas {
		var partitions []recovery.RemainingPartition
		for _, p := range x.Partitions {
			partitions = append(partitions, recovery.RemainingPartition{Topic: p.Topic, Partition: p.Partition})
		}
		outcome := "the cluster replaces it"
		if x.Only {
			outcome = "only replica; may also lose its last writes"
		}
		row(w, x.Shard, outcome, partitionNames(partitions))
	}
	fmt.Fprintln(w)
}
