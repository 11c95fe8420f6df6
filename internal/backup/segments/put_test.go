package segments

import (
	"context"
	"io"
	"io/fs"
	"iter"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/store"
)

// dropping responds to uploads without storing them.
type dropping struct {
	bucket.Bucket
	response error
}

func (d dropping) Create(context.Context, string, io.ReaderAt, int64) error { return d.response }

type truncating struct{ bucket.Bucket }

func (b truncating) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return b.Bucket.Create(ctx, name, r, size-1)
}

type garbling struct{ bucket.Bucket }

func (garbling) Read(context.Context, string, int64, int64) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("maintenance")), nil
}

type ignoringPrefix struct{ bucket.Bucket }

func (b ignoringPrefix) List(ctx context.Context, _ string) iter.Seq2[string, error] {
	return b.Bucket.List(ctx, "")
}

func TestPutVerifiesTheStoredSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, shared := range []bool{false, true} {
			b := faultbucket.New()
			put := func(b bucket.Bucket) (store.Segment, error) {
				return Putter(b, shared)(t.Context(), 1, 10, []byte("batches"))
			}
			for _, faulty := range []bucket.Bucket{dropping{b, nil}, dropping{b, fs.ErrExist}, truncating{b}} {
				_, err := put(faulty)
				require.ErrorIs(t, err, storetype.ErrRemote)
			}
			s, err := put(b)
			require.NoError(t, err)
			objects, _ := b.Size("")
			require.Equal(t, 1, objects)

			_, err = put(garbling{dropping{b, nil}})
			require.ErrorIs(t, err, storetype.ErrRemote)
			_, err = Get(t.Context(), b, 1, s, nil)
			require.NoError(t, err, "bad reads are no reason to delete an object")

			require.NoError(t, b.Delete(t.Context(), Name(1, s)))
			require.NoError(t, bucket.Put(t.Context(), b, Name(1, s), []byte("foreign")))
			_, err = Get(t.Context(), b, 1, s, nil)
			require.ErrorIs(t, err, bucket.ErrCorrupt)
		}
	})
}

func TestCollectDeletesOnlyTheFloorsPartition(t *testing.T) {
	b := faultbucket.New()
	for id := range base.PartitionID(3) {
		_, err := Putter(b, false)(t.Context(), id, 10, []byte("batches"))
		require.NoError(t, err)
	}
	require.NoError(t, new(Collector).Collect(t.Context(), ignoringPrefix{b}, Floors{1: Deleted}))
	ids, err := Partitions(t.Context(), b, Range{0, 100})
	require.NoError(t, err)
	require.Equal(t, []base.PartitionID{0, 2}, ids)
}
