package segments

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/cespare/xxhash/v2"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/layout"
)

// Putter returns a function that uploads segments. It succeeds only once it has read the whole segment from the bucket,
// because the caller then drops its own copy. With shared, it expects that another replica may have uploaded a segment.
// A corrupt object is replaced.
func Putter(b bucket.Bucket, shared bool) store.PutSegment { return SizingPutter(b, shared, nil) }

// SizingPutter is Putter for a caller that cuts its segments by sizes. An upload that breaks is not repeated, but lowers that limit.
func SizingPutter(b bucket.Bucket, shared bool, sizes *bucket.PartSize) store.PutSegment {
	return func(ctx context.Context, id base.PartitionID, end base.Offset, data []byte) (layout.Segment, error) {
		u := upload{b, sizes, layout.Segment{End: end, Hash: xxhash.Sum64(data), Size: uint32(len(data))}, data}
		name, err := Name(id, u.segment), fs.ErrNotExist
		if shared {
			_, err = download(ctx, b, name, u.segment, nil)
		}
		if errors.Is(err, fs.ErrNotExist) {
			err = u.create(ctx, name)
		}
		if errors.Is(err, bucket.ErrCorrupt) {
			// The object may be intact, and another replica's only copy, if it is the reads that fail. So a spare must survive
			// the round trip first. Collect understands its name, should it be left behind.
			spare := Name(id, layout.Segment{End: end, Hash: ^u.segment.Hash})
			if err = u.replace(ctx, spare); err == nil {
				err = u.replace(ctx, name)
			}
			if err == nil {
				err = remove(ctx, b, spare)
			}
		}
		if err != nil {
			err = fmt.Errorf("%w: %s: %w", storetype.ErrRemote, name, err)
		}
		return u.segment, err
	}
}

type upload struct {
	b       bucket.Bucket
	sizes   *bucket.PartSize // may be nil
	segment layout.Segment
	data    []byte
}

// create uploads the segment unless the name is taken, and verifies the object in either case.
func (u *upload) create(ctx context.Context, name string) (err error) {
	if u.sizes != nil {
		err = u.sizes.Create(ctx, u.b, name, bytes.NewReader(u.data), int64(len(u.data)))
	} else {
		err = bucket.Retry(ctx, func() error { return bucket.Put(ctx, u.b, name, u.data) })
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if _, err := download(ctx, u.b, name, u.segment, nil); err != nil {
		return fmt.Errorf("verifying the upload: %w", err)
	}
	return nil
}

func (u *upload) replace(ctx context.Context, name string) error {
	if err := remove(ctx, u.b, name); err != nil {
		return err
	}
	return u.create(ctx, name)
}

func remove(ctx context.Context, b bucket.Bucket, name string) error {
	return bucket.Retry(ctx, func() error { return b.Delete(ctx, name) })
}
