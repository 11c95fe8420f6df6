package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/admin/bytesize"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/store"
)

// backupResult is the JSON output of cluster backup.
type backupResult struct {
	Dir string `json:"dir"`
	backup.Result
	Seconds float64 `json:"seconds"`
	// LeftOut lists the data that the brokers do not expose, or that this user may not read.
	LeftOut []string `json:"left_out"`
}

func (a *app) clusterBackupCommand() *cobra.Command {
	var users bool
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Back up topics, consumer groups, queues and ACLs to a data directory",
		Long: "Backup copies the cluster's data to a local directory. \"leat serve --dir DIR\" opens it, standalone\n" +
			"or as the first node of a new cluster. Backups into the same directory are incremental, and an\n" +
			"interrupted backup is resumed. Topics keep the configs that they inherit from the brokers.\n\n" +
			"The user needs these ACLs:\n" +
			"  read and describe-configs on all topics, describe on the cluster\n" +
			"  read on the groups of all queues\n" +
			"  describe-configs on the cluster and on all groups, or quotas and some configs are omitted\n" +
			"  alter-configs on the cluster, to pause commits briefly if transactions or updates never pause\n" +
			"  alter on the cluster, for --users",
		Example: "  leat cluster backup /backups/leat",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&users, "users", false, "include the users' SCRAM credentials, and restrict DIR to its owner; a later backup without this flag drops them")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error {
		out, err := a.backUp(ctx, store.Disk(), args[0], users)
		if err != nil {
			return err
		}
		return a.print(out, func(w io.Writer) {
			fmt.Fprintf(w, "%s has %d partitions of %d topics; copied %s at %s/s\n", out.Dir, out.Partitions, out.Topics,
				bytesize.Format(out.Bytes), bytesize.Format(int64(float64(out.Bytes)/out.Seconds)))
			if out.Queues > 0 {
				fmt.Fprintf(w, "queues: %d\n", out.Queues)
			}
			for _, what := range out.LeftOut {
				fmt.Fprintf(w, "omitted: %s\n", printable(what))
			}
			for _, what := range out.Warnings {
				fmt.Fprintf(w, "warning: %s\n", printable(what))
			}
		})
	})
	return cmd
}

// backUp backs up the cluster to dir, with or without its users.
func (a *app) backUp(ctx context.Context, fsys store.FS, dir string, users bool) (backupResult, error) {
	a.client.failSilent = true // without shunning: the broker may return before the next attempt
	client, err := a.connect(ctx)
	if err != nil {
		return backupResult{}, err
	}
	var refreshing sync.WaitGroup
	refreshing.Go(func() { admin.RefreshBrokers(client) })
	defer refreshing.Wait()
	defer client.Close()
	src := newBackupSource(a, client)
	src.withUsers = users
	defer src.queues.Release(ctx)
	bar, began := &progress{end: func() {}}, time.Now()
	result, err := backup.Run(ctx, src, backup.Options{
		Dir:     dir,
		FS:      fsys,
		Private: users,
		Begin: func(partitions int, bytes int64) {
			if bytes == 0 { // the brokers do not report sizes
				bytes = -1
			}
			bar = a.progress(bytes, fmt.Sprintf("bytes of %d partitions", partitions))
		},
		Progress: func(bytes int64) { bar.add(int(bytes)) },
	})
	bar.end()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		return backupResult{}, hintf(err, "run \"leat cluster backup %s\" again to resume", dir)
	}
	if err != nil {
		return backupResult{}, err
	}
	result.Warnings = nonNil(append(result.Warnings, src.warnings...))
	return backupResult{Dir: dir, Result: result, Seconds: time.Since(began).Seconds(), LeftOut: nonNil(src.leftOut)}, nil
}
