package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/backupsource"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/wire/properties"
)

// backupResult is the JSON output of cluster backup.
type backupResult struct {
	Dir string `json:"dir"`
	backup.Result
	Seconds float64 `json:"seconds"`
	// LeftOut lists the data that the brokers do not expose, or that leat cannot store.
	LeftOut []string `json:"left_out"`
	// UploadedBytes is set with --bucket. It excludes tiered records.
	UploadedBytes *int64 `json:"bytes_uploaded,omitempty"`

	incomplete error // the command fails with it, although the backup is stored
}

func (a *app) clusterBackupCommand() *cobra.Command {
	var users bool
	var upload backupUpload
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Back up topics, consumer groups, queues and ACLs to a data directory or a bucket",
		Long: "Backup copies the cluster's data to a local directory. \"leat backup restore\" turns the backup into a standalone\n" +
			"Log or a new cluster's first node. Backups into the same directory are incremental, and an\n" +
			"interrupted backup is resumed. A topic's backup includes the configs that it inherits from the brokers.\n" +
			"--dir-key-file encrypts DIR, and is required if the cluster is encrypted.\n\n" +
			"With --bucket, the new files of DIR are then uploaded, and tiered records go to the bucket instead of\n" +
			"DIR. The bucket's prefix must not be the cluster's own. \"leat backup restore\" restores from it.\n\n" +
			"The user needs these ACLs:\n" +
			"  read and describe-configs on all topics, describe on the cluster\n" +
			"  read on the groups of all queues\n" +
			"  describe-configs on the cluster and on all groups\n" +
			"  alter-configs on the cluster, to pause commits briefly when transactions keep changing the data,\n" +
			"    and to record an upload for \"leat cluster status\"\n" +
			"  alter on the cluster, for --users",
		Example: "  leat cluster backup /backups/leat\n" +
			"  leat cluster backup staging --bucket s3://backups/shop --every 5m",
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&users, "users", false, "include the users' SCRAM credentials, and restrict DIR to its owner; later backups to DIR or the bucket then require this flag")
	upload.addFlags(a, cmd.Flags())
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error {
		if err := upload.check(cmd.Flags(), a.dir.keys); err != nil {
			return err
		}
		if err := settings.RejectLiteralDirectory("DIR", args[0]); err != nil {
			return err
		}
		var to *backupUpload
		once := func() (backupResult, error) { return a.backUp(ctx, db.Disk(), args[0], users, to) }
		if cmd.Flags().Changed("bucket") {
			logger := slog.New(slog.NewTextHandler(cli.EscapingWriter{W: a.Stderr}, nil))
			finish, err := upload.open(args[0], logger)
			if err != nil {
				return err
			}
			defer finish()
			to = &upload
			if to.every > 0 {
				return to.repeat(ctx, a, logger, once)
			}
		}
		out, err := once()
		if err != nil {
			return err
		}
		return errors.Join(out.incomplete, a.Print(out, func(w io.Writer) {
			fmt.Fprintf(w, "%s has %d partitions of %d topics; copied %s at %s/s\n", out.Dir, out.Partitions, out.Topics,
				bytesize.Format(out.Bytes), bytesize.Format(int64(float64(out.Bytes)/out.Seconds)))
			if out.UploadedBytes != nil {
				fmt.Fprintf(w, "uploaded %s; the bucket has the state of %s\n", bytesize.Format(*out.UploadedBytes), exactTime(out.AsOf))
			}
			if out.Queues > 0 {
				fmt.Fprintf(w, "queues: %d\n", out.Queues)
			}
			for _, what := range out.LeftOut {
				fmt.Fprintf(w, "omitted: %s\n", cli.Printable(what))
			}
			for _, what := range out.Warnings {
				fmt.Fprintf(w, "warning: %s\n", cli.Printable(what))
			}
		}))
	})
	return cmd
}

// backUp backs up the cluster to dir, with or without its users. to is nil without a bucket.
func (a *app) backUp(ctx context.Context, fsys db.FS, dir string, users bool, to *backupUpload) (backupResult, error) {
	keys, err := a.dir.keys.Read()
	if err != nil {
		return backupResult{}, err
	}
	a.client.failSilent = true // without shunning: the broker may return before the next attempt
	client, err := a.connect(ctx)
	if err != nil {
		return backupResult{}, err
	}
	var refreshing sync.WaitGroup
	refreshing.Go(func() { adminclient.RefreshBrokers(client) })
	defer refreshing.Wait()
	defer client.Close()
	src := backupsource.New(client, backupsource.Options{Users: users, LocalStarts: to != nil,
		Timeout: a.client.timeout, WithTimeout: a.withTimeout, GroupNames: allGroupNames, QueueNames: queueNames})
	defer src.Release(ctx)
	bars, began, stage := a.stages(), time.Now(), ""
	o := backup.Options{
		Dir:     dir,
		FS:      fsys,
		Keys:    keys,
		Private: users,
		Begin: func(partitions int, bytes int64) { // bytes is 0 if the brokers do not report sizes
			stage = fmt.Sprintf("bytes of %d partitions", partitions)
			bars.add(stage, 0, bytes)
		},
		Progress: func(bytes int64) { bars.add(stage, bytes, 0) },
	}
	out := backupResult{Dir: dir}
	if to == nil {
		out.Result, err = backup.Run(ctx, src, o)
	} else {
		var uploaded remote.Uploaded
		uploaded, err = to.run(ctx, src, o, bars)
		out.Result, out.UploadedBytes = uploaded.Result, &uploaded.UploadedBytes
	}
	bars.end()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		if to != nil {
			dir += " --bucket URL"
		}
		return backupResult{}, cli.Hintf(err, "run \"leat cluster backup %s\" again to resume", dir)
	}
	switch {
	case errors.Is(err, backupsource.ErrNoCredentials):
		return backupResult{}, cli.Hintf(err, "only a current leat that stores its users does; omit --users")
	case errors.Is(err, backupsource.ErrTimedOut) && hintOf(err) == "":
		return backupResult{}, cli.Hintf(err, "a backup needs every partition, and every broker that is not fenced: see \"leat cluster status\", or increase --timeout")
	case err != nil:
		return backupResult{}, err
	}
	if to != nil {
		if err := a.recordBackup(ctx, client, src.Brokers()[0], out.AsOf, to.every); err != nil {
			out.Warnings = append(out.Warnings, fmt.Sprintf("the backup is stored, but \"leat cluster status\" will not show it: setting %s: %v", properties.LastBackup, err))
		}
	}
	out.Warnings = cli.NonNil(append(out.Warnings, src.Warnings()...))
	out.Seconds, out.LeftOut = time.Since(began).Seconds(), cli.NonNil(src.LeftOut())
	out.incomplete = src.Incomplete()
	return out, nil
}

// allGroupNames returns the names of the groups of all types. With an error, some may be missing.
func allGroupNames(ctx context.Context, client *kgo.Client) (names []string, err error) {
	groups, err := listGroups(ctx, client, nil)
	for _, g := range groups {
		names = append(names, g.Group)
	}
	return names, err
}
