package remote

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// verifiesAtOnce is the number of segments that Verify downloads concurrently.
const verifiesAtOnce = 8

// Verified is the result of Verify.
type Verified struct {
	Time         time.Time `json:"time"`      // of the state that was restored
	Snapshots    int       `json:"snapshots"` // whose objects are all present
	LocalBytes   int64     `json:"local_bytes"`
	Segments     int64     `json:"segments"`
	SegmentBytes int64     `json:"segment_bytes"`
	archive.LastWrite
}

// Verify restores a time into an empty directory, which the caller removes, and verifies all of its data, including the
// segments in tiered storage. For the other times it checks that no object is missing. onSegment is called with the size
// of each segment, by one goroutine.
func Verify(ctx context.Context, b bucket.Bucket, t archive.Target, at time.Time, onSegment func(bytes int64)) (v Verified, err error) {
	b, progress := Guard(b), t.Progress
	t.Strict = true
	t.Progress = func(p archive.Progress) {
		v.Time = p.Time
		progress(p)
	}
	if err := archive.Restore(ctx, b, t, at); err != nil {
		return v, err
	}
	ctx = t.Outlast(ctx, b)
	s, err := store.Open(db.Options{Dir: t.Dir, FS: t.FS})
	if err != nil {
		return v, err
	}
	downloads, downloading := errgroup.WithContext(ctx)
	downloads.SetLimit(verifiesAtOnce)
	v.LocalBytes, err = s.Verify(downloading, func(id base.PartitionID, segment store.Segment) error {
		downloads.Go(func() error {
			return segments.Verify(downloading, b, id, segment)
		})
		v.Segments, v.SegmentBytes = v.Segments+1, v.SegmentBytes+int64(segment.Size)
		onSegment(int64(segment.Size))
		return nil
	})
	if failed := downloads.Wait(); failed != nil {
		err = failed // the cause of a canceled Verify
	}
	if err = errors.Join(err, s.Close()); err == nil {
		v.Snapshots, err = archive.Check(ctx, b)
	}
	if err == nil {
		v.LastWrite, err = archive.ReadLastWrite(ctx, b)
	}
	return v, err
}
