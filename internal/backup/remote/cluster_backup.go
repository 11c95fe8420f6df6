package remote

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// sealTimeout bounds ClusterBackup.Release.
const sealTimeout = 10 * time.Second

// ClusterBackup stores successive backups of a cluster in a bucket. It is not safe for concurrent use.
type ClusterBackup struct {
	archive.Options // see Config.Options
	// Begin and Progress report each upload; see archive.Staged.
	Begin, Progress func(bytes int64)

	uploader *archive.Uploader // nil before the first Run, and after an error
}

// Uploaded is the result of ClusterBackup.Run.
type Uploaded struct {
	backup.Result
	// UploadedBytes excludes the segments of tiered records.
	UploadedBytes int64 `json:"bytes_uploaded"`
}

// Run updates the staging directory o.Dir with backup.Run, and uploads its new files. The source's tiered records go to the
// bucket as segments, and take no space in the directory. A failure to delete expired backups is a warning in the result.
// A segment that the bucket has lost is an error, after the upload. Run can be repeated after an error.
func (c *ClusterBackup) Run(ctx context.Context, src backup.Source, o backup.Options) (Uploaded, error) {
	out, err := c.run(ctx, src, o)
	if errors.Is(err, backup.ErrSuperseded) { // a scheduled job moves between nodes, and each has its own staging directory
		return c.run(ctx, src, o)
	}
	return out, err
}

func (c *ClusterBackup) run(ctx context.Context, src backup.Source, o backup.Options) (out Uploaded, err error) {
	if o.FS == nil {
		o.FS = db.Disk()
	}
	o.Bucket = func(ctx context.Context, cluster, staging string) (backup.Bucket, error) {
		if c.uploader == nil {
			u, err := archive.OpenUploader(ctx, c.Options, cluster, staging)
			if errors.Is(err, archive.ErrSuperseded) {
				err = fmt.Errorf("%w: %w", backup.ErrSuperseded, err)
			}
			if err != nil {
				return backup.Bucket{}, err
			}
			c.uploader = u
		}
		b := backup.Bucket{ID: c.uploader.StagingID(), Put: segments.Putter(c.Bucket, false)}
		b.AsOf, b.Access, b.AccessKnown = c.uploader.Newest()
		return b, nil
	}
	o.Numbering = func(ctx context.Context) (segments.Numbering, error) { return c.uploader.Numbering(ctx) }
	o.Finished = func(dir string, r backup.Result) (err error) {
		view, err := db.Unseal(o.FS, dir, o.Keys)
		if err != nil {
			return err
		}
		var stored bool
		out.UploadedBytes, stored, err = c.uploader.Upload(ctx, archive.Staged{FS: view, Dir: dir, AsOf: r.AsOf, Needs: r.Needs,
			Numbering: r.Numbering, Access: r.Access, Segments: r.Segments, Begin: c.Begin, Progress: c.Progress})
		r.Warnings = append(r.Warnings, c.uploader.Alerts()...)
		out.Result = r
		if err != nil && stored {
			out.Warnings = append(out.Warnings, "expired backups were not deleted: "+err.Error())
			err = c.release()
		}
		return err
	}
	if _, err = backup.Run(ctx, src, o); errors.Is(err, storetype.ErrRemote) || errors.Is(err, archive.ErrFenced) {
		c.uploader = nil // the next Run acquires the bucket again
	}
	return out, err
}

// LogWarnings logs the warnings of a Run.
func (c *ClusterBackup) LogWarnings(warnings []string) {
	for _, what := range warnings {
		c.Logger.Warn("backup has a warning", "warning", what)
	}
}

// Release releases the bucket, and logs a failure. A later Run acquires the bucket again.
func (c *ClusterBackup) Release() {
	if err := c.release(); err != nil {
		c.Logger.Warn("releasing the bucket failed; its backups are not affected", "err", err)
	}
}

func (c *ClusterBackup) release() error {
	u := c.uploader
	c.uploader = nil
	if u == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), sealTimeout)
	defer cancel()
	return u.Close(ctx)
}
