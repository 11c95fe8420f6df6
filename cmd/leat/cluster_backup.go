package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/store"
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
			"again, and an interrupted one is resumed. Topics keep the configs that they inherit from the brokers.\n\n" +
			"The user needs these ACLs:\n" +
			"  read and describe-configs on all topics, describe on the cluster\n" +
			"  describe-configs on the cluster and on all groups, or quotas and some configs are left out\n" +
			"  alter-configs on the cluster, to pause commits briefly if transactions or updates never pause",
		Example: "  leat cluster backup /backups/leat",
		Args:    cobra.ExactArgs(1),
	}
	cmd.RunE = a.does(func(ctx context.Context, args []string) error {
		out, err := a.backUp(ctx, store.Disk(), args[0])
		if err != nil {
			return err
		}
		return a.print(out, func(w io.Writer) {
			fmt.Fprintf(w, "%s has %d partitions of %d topics; %s were copied, %s/s\n", out.Dir, out.Partitions, out.Topics,
				formatBytes(out.Bytes), formatBytes(int64(float64(out.Bytes)/out.Seconds)))
			for _, what := range out.LeftOut {
				fmt.Fprintf(w, "left out: %s\n", printable(what))
			}
			for _, what := range out.Warnings {
				fmt.Fprintf(w, "warning: %s\n", printable(what))
			}
		})
	})
	return cmd
}

// backUp copies what the brokers have to dir.
func (a *app) backUp(ctx context.Context, fsys store.FS, dir string) (backedUp, error) {
	client, err := a.connect(ctx)
	if err != nil {
		return backedUp{}, err
	}
	defer client.Close()
	src := newBackupSource(a, client)
	if err := src.watchUpdates(ctx); err != nil {
		return backedUp{}, err
	}
	bar, began := &progress{end: func() {}}, time.Now()
	result, err := backup.Run(ctx, src, backup.Options{
		Dir: dir,
		FS:  fsys,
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
		return backedUp{}, hintf(err, "the next \"leat cluster backup %s\" goes on with what there is", dir)
	}
	if err != nil {
		return backedUp{}, err
	}
	result.Warnings = some(append(result.Warnings, src.warnings...))
	return backedUp{Dir: dir, Result: result, Seconds: time.Since(began).Seconds(), LeftOut: some(src.leftOut)}, nil
}
