package archive

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// probeName is an object that exists only during a check.
const probeName = "probe"

// checkNewObjects fails unless a new object can be read. That tells archived objects from a missing permission to decrypt.
func (o *Options) checkNewObjects(ctx context.Context) error {
	defer o.deleteProbe(ctx)
	err := o.createProbe(ctx)
	if err == nil {
		_, err = bucket.Get(ctx, o.Bucket, probeName, 0, bucket.ToEnd, nil)
	}
	return objectError(probeName, err)
}

// probeUploads fails unless the bucket stores a new object, and returns how long that took. A conflict would prove nothing,
// because a store whose disks are full or failing still reports it.
func (o *Options) probeUploads(ctx context.Context) (time.Duration, error) {
	defer o.deleteProbe(ctx)
	began := time.Now()
	err := bucket.Retry(ctx, func() error { return o.createProbe(ctx) })
	return time.Since(began), objectError(probeName, err)
}

// createProbe replaces an object that an earlier check has left, unless that cannot be deleted.
func (o *Options) createProbe(ctx context.Context) error {
	err := bucket.Put(ctx, o.Bucket, probeName, []byte(probeName))
	if errors.Is(err, fs.ErrExist) {
		o.deleteProbe(ctx)
		if err = bucket.Put(ctx, o.Bucket, probeName, []byte(probeName)); errors.Is(err, fs.ErrExist) {
			return nil
		}
	}
	return err
}

func (o *Options) deleteProbe(ctx context.Context) {
	if err := o.Bucket.Delete(ctx, probeName); err != nil { // a backup works without that permission
		o.Logger.Debug("deleting an object failed", "object", probeName, "err", err)
	}
}
