package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/internal/backup"
)

// backedUp is how cluster backup tells what it did.
type backedUp struct {
	Dir string `json:"dir"`
	backup.Result
	Seconds float64 `json:"seconds"`
	// LeftOut is what the brokers do not tell, or not this user.
	LeftOut []string `json:"left_out"`
}

func (a *app) clusterBackupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Copy all topics, groups and rules to a directory that leat serve opens",
		Long: "Backup copies what the brokers have to a directory of this machine. \"leat serve --dir DIR\" opens\n" +
			"it, alone or as the first node of a new cluster. What an earlier backup there has is not copied\n" +
			"again, and one that broke off is gone on with. The user has to have the right to read all topics\n" +
			"and to describe the cluster. If transactions or updates are committed without a pause,\n" +
			"they wait for a moment, which takes the right to alter the cluster's configs.",
		Example: "  leat cluster backup /backups/leat",
		Args:    cobra.ExactArgs(1),
	}
	cmd.RunE = a.does(func(ctx context.Context, args []string) error {
		client, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer client.Close()
		src := newBackupSource(a, client)
		warnings, err := src.watchUpdates(ctx)
		if err != nil {
			return err
		}
		bar, began := &progress{end: func() {}}, time.Now()
		result, err := backup.Run(ctx, src, backup.Options{
			Dir: args[0],
			Begin: func(partitions int, bytes int64) {
				if bytes == 0 { // the brokers do not tell
					bytes = -1
				}
				bar = a.progress(bytes, fmt.Sprintf("bytes of %d partitions", partitions))
			},
			Progress: func(bytes int64) { bar.add(int(bytes)) },
		})
		bar.end()
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			return hintf(err, "the next \"leat cluster backup %s\" goes on with what there is", args[0])
		}
		if err != nil {
			return err
		}
		result.Warnings = some(append(result.Warnings, warnings...))
		out := backedUp{Dir: args[0], Result: result, Seconds: time.Since(began).Seconds(), LeftOut: some(src.leftOut)}
		return a.print(out, func(w io.Writer) {
			fmt.Fprintf(w, "%s has %d partitions of %d topics; %s were copied, %s/s\n", out.Dir, out.Partitions, out.Topics,
				formatBytes(out.Bytes), formatBytes(int64(float64(out.Bytes)/out.Seconds)))
			for _, what := range out.LeftOut {
				fmt.Fprintf(w, "left out: %s\n", what)
			}
			for _, what := range out.Warnings {
				fmt.Fprintf(w, "warning: %s\n", what)
			}
		})
	})
	return cmd
}
