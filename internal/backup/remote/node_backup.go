package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// ReadCluster calls use with a Source for one backup of a node's cluster. The context of use ends when the node closes.
type ReadCluster func(ctx context.Context, use func(context.Context, backup.Source) error) error

// AttachCluster enables UploadBackup. It must be called before the Log serves any call.
func (s *Service) AttachCluster(read ReadCluster) { s.readCluster = read }

// UploadConfig mirrors leat.UploadConfig.
type UploadConfig struct {
	Bucket           bucket.Bucket
	Dir              string
	Every, Retention time.Duration
	AllowUnencrypted bool
}

// UploadBackup is leat.Log.UploadBackup. logger is the Log's, which does not name the bucket of tiered storage.
func (s *Service) UploadBackup(ctx context.Context, c UploadConfig, logger *slog.Logger) error {
	if s.readCluster == nil {
		return fmt.Errorf("leat: %w: only a cluster node uploads backups; a standalone Log is backed up with Config.Remote", errors.ErrUnsupported)
	}
	fsys := s.store.FS()
	o := backup.Options{Dir: c.Dir, FS: cryptfs.Raw(fsys), Keys: cryptfs.KeysOf(fsys), Clock: s.o.Clock, Logger: logger, Private: true}
	if err := c.validate(s.o.Dir, o.Keys != nil); err != nil {
		return err
	}
	writer := Config{Bucket: c.Bucket, Retention: c.Retention}
	job := ClusterBackup{Options: writer.Options(c.Dir, s.o.Clock, logger), Begin: func(int64) {}, Progress: func(int64) {}}
	defer job.Release()
	return s.readCluster(ctx, func(ctx context.Context, src backup.Source) error {
		out, err := job.Run(ctx, src, o)
		if err != nil {
			return err
		}
		job.LogWarnings(out.Warnings)
		return s.recordBackup(ctx, out.AsOf, c.Every)
	})
}

// validate returns a *engine.ConfigError for the first invalid field. dataDir and encrypted describe the node.
func (c *UploadConfig) validate(dataDir string, encrypted bool) error {
	bad := func(field string, value any, rule string) error {
		return &engine.ConfigError{Property: "UploadConfig." + field, Value: fmt.Sprint(value), Rule: rule}
	}
	switch {
	case c.Bucket == nil:
		return bad("Bucket", nil, "must be set")
	case c.Dir == "":
		return bad("Dir", "", "must name a staging directory")
	case IsInside(c.Bucket, c.Dir), IsInside(c.Bucket, dataDir):
		return bad("Bucket", bucket.Location(c.Bucket), "must not be inside the staging directory or the data directory")
	case c.Every < 0:
		return bad("Every", c.Every, "must not be negative")
	case c.Retention < 0:
		return bad("Retention", c.Retention, "must not be negative")
	case encrypted && !bucket.IsEncrypted(c.Bucket) && !c.AllowUnencrypted:
		return bad("AllowUnencrypted", false, "must be set if the directory is encrypted and the bucket is not, because the bucket "+
			"would get the records as plaintext; otherwise use EncryptedBucket")
	}
	return nil
}

// recordBackup sets properties.LastBackup, from which the nodes derive their alerts.
func (s *Service) recordBackup(ctx context.Context, at time.Time, every time.Duration) error {
	value, err := json.Marshal(properties.Backup{Time: at.UTC().Truncate(time.Second), EveryMs: every.Milliseconds()})
	if err != nil {
		return err
	}
	err = s.engine.AlterConfigured(ctx, raftmeta.Resource{Kind: raftmeta.ResourceNode}, func(now map[string]string) (map[string]string, error) {
		next := make(map[string]string)
		maps.Copy(next, now)
		next[properties.LastBackup] = string(value)
		return next, nil
	})
	if err != nil {
		return fmt.Errorf("the backup is stored, but recording it in the cluster failed: %w", err)
	}
	return nil
}
