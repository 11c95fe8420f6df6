package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/properties"
)

// backupUpload is the part of cluster backup that stores the backups in a bucket.
type backupUpload struct {
	url              string
	keys             settings.KeyFile
	allowUnencrypted bool
	every, retention time.Duration

	job remote.ClusterBackup // set by open
}

func (u *backupUpload) addFlags(a *app, f *pflag.FlagSet) {
	f.StringVar(&u.url, "bucket", "", "`URL` to upload the backup to, with DIR as the staging directory: "+serve.BucketForms)
	a.addKeyFileFlag(f, &u.keys)
	f.BoolVar(&u.allowUnencrypted, settings.UnencryptedFlag, false, settings.UnencryptedFlagUsage)
	f.DurationVar(&u.every, "every", 0, "repeat the upload at this `interval` until SIGINT or SIGTERM, also after failures")
	f.DurationVar(&u.retention, "retention", 0, "`time` for which earlier backups stay in the bucket (default: as stored in the bucket, at first 24h)")
}

// check validates the flags.
func (u *backupUpload) check(f *pflag.FlagSet, dirKeys settings.KeyFile) error {
	for _, name := range []string{settings.KeyFileFlag, settings.UnencryptedFlag, "every", "retention"} {
		if f.Changed(name) && !f.Changed("bucket") {
			return cli.Usagef("--%s requires --bucket", name)
		}
	}
	if f.Changed("bucket") && dirKeys != "" && u.keys == "" && !u.allowUnencrypted {
		return settings.ErrUnencryptedBucket
	}
	if f.Changed("every") && u.every <= 0 || f.Changed("retention") && u.retention <= 0 {
		return cli.Usagef("--every and --retention must be positive")
	}
	return nil
}

// open prepares the job without a request to the bucket. The caller must call finish.
func (u *backupUpload) open(dir string, logger *slog.Logger) (finish func(), err error) {
	b, release, err := serve.OpenBucket("--bucket", u.url, u.keys)
	if err != nil {
		return nil, err
	}
	if remote.IsInside(b, dir) {
		release()
		return nil, cli.Usagef("--bucket must not be inside DIR, which each backup replaces")
	}
	u.job.Options = (&remote.Config{Bucket: b, Retention: u.retention}).Options(dir, base.SystemClock{}, logger)
	return func() {
		u.job.Release()
		release()
	}, nil
}

// run is backup.Run, followed by the upload.
func (u *backupUpload) run(ctx context.Context, src backup.Source, o backup.Options, bars *stages) (remote.Uploaded, error) {
	const stage = "bytes uploaded"
	u.job.Begin = func(bytes int64) { bars.add(stage, 0, bytes) }
	u.job.Progress = func(bytes int64) { bars.add(stage, bytes, 0) }
	out, err := u.job.Run(ctx, src, o)
	if errors.Is(err, leat.ErrFenced) { // the library's advice is for a Log
		return out, cli.Hintf(errors.New("another process has taken over the bucket"), "run only one backup job for each bucket prefix")
	}
	return out, err
}

// recordBackup stores the time of the backup in the cluster, unless its brokers are not leat's.
func (a *app) recordBackup(ctx context.Context, client *kgo.Client, broker int32, at time.Time, every time.Duration) error {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	if _, err := adminclient.OwnProperty(ctx, client, broker, properties.HoldCommits); errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	value, err := json.Marshal(map[string]any{"time": at.UTC().Format(time.RFC3339), "every_ms": every.Milliseconds()})
	if err != nil {
		return err
	}
	results, err := kadm.NewClient(client).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: properties.LastBackup, Value: new(string(value))}})
	for _, r := range results {
		err = errors.Join(err, annotate(r.Err, r.ErrMessage, "broker defaults"))
	}
	return err
}

// repeat calls once at the interval until ctx is done, and logs each outcome. It fails only if it cannot print.
func (u *backupUpload) repeat(ctx context.Context, a *app, logger *slog.Logger, once func() (backupResult, error)) error {
	tick := time.NewTicker(u.every)
	defer tick.Stop()
	for ctx.Err() == nil {
		out, err := once()
		if err == nil {
			err = out.incomplete
		}
		if err == nil {
			u.job.LogWarnings(out.Warnings)
			logger.Info("backup uploaded", "as_of", out.AsOf, "bytes_copied", out.Bytes, "bytes_uploaded", *out.UploadedBytes,
				"seconds", out.Seconds, "omitted", out.LeftOut)
			if a.Json {
				if err := a.JsonEncoder().Encode(out); err != nil {
					return err
				}
			}
		} else if ctx.Err() == nil {
			logger.Error("backup failed; it will be repeated", "err", errortext.Wrap(err, ""), "hint", hintOf(err))
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	return nil
}
