package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

func (a *app) backupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Restore a backup, or list, verify and copy the backups in a bucket",
		Long: "These commands work on a bucket that \"leat serve --bucket\" or \"leat cluster backup --bucket\" has written,\n" +
			"and never change it. A URL is " + serve.BucketForms + ". S3 credentials come from\n" +
			"the usual AWS variables and files. \"restore\" also accepts a backup directory.",
	}
	cmd.AddCommand(a.backupListCommand(), a.backupRestoreCommand(), a.backupVerifyCommand(), a.backupCopyCommand())
	return cmd
}

// onBucket completes a command that has n arguments, of which the first is a bucket's URL.
func (a *app) onBucket(cmd *cobra.Command, n int, run func(ctx context.Context, b leat.Bucket, keys settings.KeyFile, args []string) error) *cobra.Command {
	var keys settings.KeyFile
	a.addKeyFileFlag(cmd.Flags(), &keys)
	cli.HideInherited(cmd, "json")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		a.warnOfClientFlags(cmd, "a bucket")
		return cobra.ExactArgs(n)(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { // runE would merge two equal arguments
		a.running = true
		b, release, err := serve.OpenBucket("the bucket's URL", args[0], keys)
		if err != nil {
			return err
		}
		defer release()
		var printing sync.Mutex
		return run(bucket.ReportStalls(cmd.Context(), func(err error) {
			printing.Lock()
			defer printing.Unlock()
			fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Printable(err.Error()))
		}), b, keys, args)
	}
	return cmd
}

// addTimeFlag adds --time, and returns a function that parses it. Without the flag, the time is zero.
func addTimeFlag(cmd *cobra.Command) func() (time.Time, error) {
	text := cmd.Flags().String("time", "", "`time` of the state: RFC 3339, or a duration ago, such as 10m (default: the newest)")
	return func() (time.Time, error) {
		if !cmd.Flags().Changed("time") {
			return time.Time{}, nil
		}
		at, err := parseTime(*text, time.Now())
		if err != nil {
			return at, cli.Usagef("--time: %w", err)
		}
		return at, nil
	}
}

// exactTime formats a time so that --time selects the same state.
func exactTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

func (a *app) backupListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list URL",
		Short:   "List the times that can be restored",
		Example: "  leat backup list s3://backups/shop",
	}
	return a.onBucket(cmd, 1, func(ctx context.Context, b leat.Bucket, _ settings.KeyFile, _ []string) error {
		info, err := leat.DescribeBackup(ctx, b)
		if err != nil && len(info.Ranges) == 0 {
			return err
		}
		info.Ranges = cli.NonNil(info.Ranges)
		return errors.Join(err, a.Print(info, func(w io.Writer) {
			row(w, "FROM", "TO", "SNAPSHOTS", "SIZE")
			for _, r := range info.Ranges {
				row(w, exactTime(r.From), exactTime(r.To), r.Snapshots, bytesize.Format(r.Bytes))
			}
			fmt.Fprintf(w, "\n%s\n", describeWriter(info.Writer, info.Written, info.Closed))
			if info.Retention > 0 {
				fmt.Fprintf(w, "retention: %v\n", info.Retention)
			}
			if info.Cluster != "" {
				fmt.Fprintf(w, "backups of cluster %s: a time restores the last snapshot up to it\n", cli.Printable(info.Cluster))
			}
		}))
	})
}

func describeWriter(name string, written time.Time, closed bool) string {
	state := "has not closed"
	if closed {
		state = "has closed"
	}
	return fmt.Sprintf("writer %s last wrote at %s, and %s", cli.Printable(name), written.UTC().Format(time.RFC3339), state)
}

// restoredBackup is the JSON output of a restore from a bucket.
type restoredBackup struct {
	Dir  string    `json:"dir"`
	Time time.Time `json:"time"`
}

func (a *app) backupRestoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore BACKUP [DIR]",
		Short: "Restore a backup to a new data directory",
		Long: "Restore fills the data directory DIR, by default $LEAT_DIR, and leaves the backup unchanged.\n\n" +
			"If BACKUP is a bucket's URL, DIR must be empty or missing, and gets the newest state or the one at --time.\n" +
			"Tiered records stay in the bucket. After a failure, repeat the command, which reuses the downloaded files.\n\n" +
			"Otherwise BACKUP is a directory that \"leat cluster backup\" or Log.Checkpoint has written, and DIR must not exist.",
		Example: "  leat backup restore /backups/leat data\n" +
			"  leat backup restore s3://backups/shop data\n" +
			"  leat backup restore file:///mnt/backup/shop data --time 2026-01-31T12:00:00.5Z",
	}
	when := addTimeFlag(cmd)
	var dirKeys settings.KeyFile
	a.addDirKeyFlag(cmd.Flags(), &dirKeys, "DIR, and of BACKUP if that is a directory")
	fromBucket := a.onBucket(cmd, 2, func(ctx context.Context, b leat.Bucket, keys settings.KeyFile, args []string) error {
		at, err := when()
		if err != nil {
			return err
		}
		encryption, err := serve.KeySource(dirKeys)
		if err != nil {
			return err
		}
		out, bars := restoredBackup{Dir: args[1]}, a.stages()
		err = leat.Restore(ctx, b, out.Dir, at, leat.WithRestoreEncryption(encryption), leat.WithRestoreRetrying(a.warnOfRetry),
			leat.WithRestoreProgress(func(p leat.RestoreProgress) {
				out.Time = p.Time.UTC()
				showRestore(bars, archive.Progress(p))
			}))
		bars.end()
		if err != nil {
			return err
		}
		return a.Print(out, func(w io.Writer) {
			serve := "leat serve --dir " + shellWord(out.Dir) + " --bucket " + shellWord(bucket.Location(b))
			if keys != "" {
				serve += " --" + settings.KeyFileFlag + " " + shellWord(string(keys))
			}
			if dirKeys != "" {
				serve += " --" + settings.DirKeyFlag + " " + shellWord(string(dirKeys))
			}
			fmt.Fprintf(w, "restored the state of %s to %s\n", exactTime(out.Time), cli.Printable(out.Dir))
			fmt.Fprintf(w, "to serve a copy, which leaves the bucket unchanged:\n  %s --bucket-read-only\n", serve)
			fmt.Fprintf(w, "to replace the original and discard its later writes, stop the bucket's writer and run this once, and later without the last flag:\n  %s --bucket-take-over\n", serve)
		})
	}).RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		a.warnOfClientFlags(cmd, "a backup")
		return cobra.RangeArgs(1, 2)(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.running = true
		from, dir := args[0], a.Getenv(settings.EnvName("dir"))
		if len(args) == 2 {
			dir = args[1]
		}
		if err := settings.RejectLiteralDirectory("the data directory", dir); err != nil {
			return err
		}
		switch {
		case dir == "":
			return cli.Usagef("DIR or %s must name the data directory to create", settings.EnvName("dir"))
		case strings.Contains(from, "://"), strings.HasPrefix(from, "s3:"), strings.HasPrefix(from, "file:"):
			return fromBucket(cmd, []string{from, dir})
		case cmd.Flags().Changed("time"):
			return cli.Usagef("--time requires a bucket's URL: %s", serve.BucketForms)
		}
		return a.restoreDirectory(cmd.Context(), from, dir, dirKeys)
	}
	return cmd
}

// restoredDirectory is the JSON output of a restore from a directory.
type restoredDirectory struct {
	Dir string `json:"dir"`
}

func (a *app) restoreDirectory(ctx context.Context, from, dir string, keyFile settings.KeyFile) error {
	keys, err := keyFile.Read()
	if err != nil {
		return err
	}
	if err := backup.Restore(ctx, from, dir, keys); err != nil {
		return err
	}
	return a.Print(restoredDirectory{dir}, func(w io.Writer) { row(w, "restored "+from+" to "+dir) })
}

func showRestore(bars *stages, p archive.Progress) {
	if p.LogObjects == 0 {
		bars.set("bytes", p.Bytes, p.TotalBytes)
	} else {
		bars.set("log objects", p.LogObjects, p.TotalLogObjects)
	}
}

func (a *app) warnOfRetry(err error) {
	fmt.Fprintf(a.Stderr, "warning: reading the bucket failed; retrying: %s\n", cli.Printable(err.Error()))
}

func (a *app) backupVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify URL",
		Short: "Check that a backup can be restored",
		Long: "Verify restores the newest state, or the one at --time, into a temporary directory, and checks all of its\n" +
			"data, including the tiered records. For the other times it checks that no object is missing. The temporary\n" +
			"files are encrypted with a key that is never stored.\n\n" +
			"Without --time, the command fails if the backup has ended because its Log became a cluster. An idle Log and\n" +
			"a Log that has lost its --bucket setting both upload nothing. Set --max-age to detect a stale backup of a busy Log.",
		Example: "  leat backup verify s3://backups/shop --dir /var/tmp",
	}
	when := addTimeFlag(cmd)
	maxAge := cmd.Flags().Duration("max-age", 0, "fail if the newest state is older than this `time` (default: no limit)")
	scratch := cmd.Flags().String("dir", "", "existing `directory` with space for the restored data (default: the system's temporary directory)")
	return a.onBucket(cmd, 1, func(ctx context.Context, b leat.Bucket, _ settings.KeyFile, _ []string) error {
		at, err := when()
		if err != nil {
			return err
		}
		if *maxAge < 0 || *maxAge > 0 && !at.IsZero() {
			return cli.Usagef("--max-age must not be negative, or combined with --time")
		}
		out, err := a.verifyBucket(ctx, b, at, *scratch)
		if err != nil {
			return err
		}
		switch age := time.Since(out.Time); {
		case out.EndedBy != "" && at.IsZero():
			err = cli.Hintf(fmt.Errorf("the backup is intact, but has ended: its bucket is now the tiered storage of cluster %s", cli.Printable(out.EndedBy)),
				"back up the cluster with \"leat cluster backup --bucket\"; to verify only the old state, set --time")
		case *maxAge > 0 && -age > max(*maxAge, clockguard.Tolerance):
			err = cli.Hintf(fmt.Errorf("the backup is intact, but its age is unknown: its newest state is %v in the future", -age.Round(time.Second)),
				"check the clocks of its writer and of this machine")
		case *maxAge > 0 && age > *maxAge:
			err = cli.Hintf(fmt.Errorf("the backup is intact, but its newest state is %v old", age.Round(time.Second)),
				"check that its writer runs with this bucket; see \"leat cluster status\"")
		}
		return errors.Join(err, a.Print(out, func(w io.Writer) {
			fmt.Fprintf(w, "verified the state of %s: %s of local records, and %s in %d tiered segments\n", exactTime(out.Time),
				bytesize.Format(out.LocalBytes), bytesize.Format(out.SegmentBytes), out.Segments)
			fmt.Fprintf(w, "snapshots with all their objects: %d\n", out.Snapshots)
			fmt.Fprintln(w, describeWriter(out.Writer, out.Written, out.Closed))
		}))
	})
}

// verifyBucket is remote.Verify in a temporary directory below scratch.
func (a *app) verifyBucket(ctx context.Context, b leat.Bucket, at time.Time, scratch string) (_ remote.Verified, err error) {
	dir, err := os.MkdirTemp(scratch, "leat-verify-")
	if err != nil {
		return remote.Verified{}, cli.Hintf(err, "choose another directory with --dir")
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	bars := a.stages()
	defer bars.end()
	target := archive.Target{FS: cryptfs.Temporary(db.Disk()), Dir: dir, Retrying: a.warnOfRetry}
	target.Progress = func(p archive.Progress) { showRestore(bars, p) }
	return remote.Verify(ctx, b, target, at, func(bytes int64) { bars.add("tiered bytes", bytes, -1) })
}

func (a *app) backupCopyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "copy SRC DST",
		Short: "Copy a bucket, to move it, encrypt it or retire a key",
		Long: "Copy copies all objects to an unused prefix or directory. First stop the program that writes to the source. The destination\n" +
			"cannot be used until the copy is complete; repeat the command to resume it.\n\n" +
			"The command then verifies the copy of a backup, as \"leat backup verify\" does, and fails if that finds a loss.\n\n" +
			"The first key of --to-key-file, or else of --bucket-key-file, encrypts the copy.",
		Example: "  leat backup copy file:///mnt/backup/shop s3://backups/shop --to-key-file new.key\n" +
			"  leat backup copy s3://backups/shop s3://backups/shop2 --bucket-key-file old.key --to-key-file new.key",
	}
	var toKeys settings.KeyFile
	cmd.Flags().Var(&toKeys, "to-key-file", "`file` with the encryption keys of DST (default --bucket-key-file)")
	decrypt := cmd.Flags().Bool("decrypt", false, "do not encrypt DST")
	scratch := cmd.Flags().String("dir", "", "existing `directory` for the objects in transit, with space for the restored data (default: the system's temporary directory)")
	return a.onBucket(cmd, 2, func(ctx context.Context, from leat.Bucket, keys settings.KeyFile, args []string) error {
		if *decrypt && toKeys != "" {
			return cli.Usagef("--decrypt and --to-key-file are mutually exclusive")
		} else if !*decrypt && toKeys == "" {
			toKeys = keys
		}
		to, release, err := serve.OpenBucket("the destination's URL", args[1], toKeys)
		if err != nil {
			return err
		}
		defer release()
		bar := a.progress(-1, "bytes")
		out, err := archive.Copy(ctx, remote.Guard(from), remote.Guard(to), *scratch, func(bytes int64) { bar.add(int(bytes)) })
		bar.end()
		if err != nil {
			return err
		}
		if len(out.Damage) > 0 {
			err = errors.New(strings.Join(out.Damage, "; "))
		} else if out.HasBackup { // only a restore finds a missing segment
			_, err = a.verifyBucket(ctx, to, time.Time{}, *scratch)
		}
		if err != nil {
			err = fmt.Errorf("the intact objects of the source are copied, but verifying the copy failed; keep the source: %w", err)
		}
		return errors.Join(err, a.Print(out, func(w io.Writer) {
			fmt.Fprintf(w, "copied %d objects with %s to %s\n", out.Objects, bytesize.Format(out.Bytes), cli.Printable(bucket.Location(to)))
			if out.Resumed > 0 {
				fmt.Fprintf(w, "objects from an earlier attempt: %d\n", out.Resumed)
			}
			if out.OpenWriter != "" {
				fmt.Fprintf(w, "warning: writer %s has not closed; if it is running, the copy will lack its later writes\n", cli.Printable(out.OpenWriter))
			}
		}))
	})
}
