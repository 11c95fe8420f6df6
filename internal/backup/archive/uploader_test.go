package archive

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/store"
)

func TestStagingWithReferencesMustBeTheLastToUpload(t *testing.T) {
	o := Options{Bucket: faultbucket.New(), Name: "job", Retention: time.Hour, Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler)}
	open := func(staging string) (*Uploader, error) { return OpenUploader(t.Context(), o, "cluster", staging) }
	_, err := open("of another bucket")
	require.ErrorIs(t, err, errUnusable)
	first, err := open("")
	require.NoError(t, err)
	_, err = open(first.StagingID())
	require.NoError(t, err)

	second, err := open("")
	require.NoError(t, err)
	_, err = open(first.StagingID())
	require.ErrorContains(t, err, "was not the last to upload")
	require.NoError(t, second.w.append(t.Context(), func(*header) {}), "the rejected job has fenced nobody")
}

func TestNumberingAvoidsTheSegmentsOfUnknownPartitions(t *testing.T) {
	j := newJob(t, day)
	j.run(1, time.Hour)
	require.NoError(t, bucket.Put(t.Context(), j.b, segments.Name(7, store.Segment{End: 1}), nil))
	u, err := OpenUploader(t.Context(), Options{Bucket: j.b, Name: "job", Clock: j, Logger: slog.New(slog.DiscardHandler)}, "cluster", "")
	require.NoError(t, err)
	n, err := u.Numbering(t.Context())
	require.NoError(t, err)
	require.Equal(t, segments.Numbering{Next: 8}, n)

	j.needs.Deleted = segments.Unused(nil, n.Next)
	for _, want := range []int{1, 0} { // until the first backup has expired
		j.run(15, time.Hour)
		left, _ := j.b.Size("segments/")
		require.Equal(t, want, left)
	}
}

func TestUploaderContinuesAfterALostLog(t *testing.T) {
	ctx, o := t.Context(), Options{Bucket: faultbucket.New(), Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler)}
	u, err := OpenUploader(ctx, o, "cluster", "")
	require.NoError(t, err)
	m := new(manifest)
	require.NoError(t, u.w.writeManifest(ctx, m))
	require.NoError(t, o.Bucket.Delete(ctx, u.w.head.at.logName()))
	u, err = OpenUploader(ctx, o, "cluster", "")
	require.NoError(t, err)
	next := new(manifest)
	require.NoError(t, u.w.writeManifest(ctx, next))
	require.Equal(t, m.at, next.Previous)
}
