package bucket_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

// thin is a bucket whose downloads deliver 2,000 bytes a second.
type thin struct{ bucket.Bucket }

type thinBody struct {
	io.ReadCloser
	ctx context.Context
}

func (b thin) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := b.Bucket.Read(ctx, name, offset, length)
	return thinBody{body, ctx}, err
}

func (b thinBody) Read(p []byte) (int, error) {
	if err := base.Sleep(b.ctx, base.SystemClock{}, time.Second); err != nil {
		return 0, err
	}
	return b.ReadCloser.Read(p[:min(len(p), 2000)])
}

func TestTransfersFinishOnAThinLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, raw, data := t.Context(), faultbucket.New(), make([]byte, 1_000_000)
		raw.SetFault(func(ctx context.Context, r faultbucket.Request) error {
			if r.Op != faultbucket.Create {
				return nil
			}
			return base.Sleep(ctx, base.SystemClock{}, 500*time.Second) // all of it is in socket buffers
		})
		b := bucket.WithTimeouts(encrypt(t, thin{raw}, key(1)), stall)
		require.NoError(t, bucket.Retry(ctx, func() error { return bucket.Put(ctx, b, "a", data) }))
		require.NoError(t, bucket.Put(ctx, b, "b", data), "the speed is remembered")
		for _, offset := range []int64{0, 500_000} {
			got, err := bucket.Get(ctx, b, "a", offset, bucket.ToEnd, nil)
			require.NoError(t, err)
			require.Equal(t, data[offset:], got)
		}
	})
}
