package bucket_test

import (
	"context"
	"io"
	"iter"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

const stall = 10 * time.Second

func TestTimeoutsConformance(t *testing.T) {
	buckettest.Run(t, func(*testing.T) bucket.Bucket { return bucket.WithTimeouts(faultbucket.New(), time.Hour) })
}

func TestWrappersForwardString(t *testing.T) {
	d := bucket.Dir(t.TempDir())
	require.Contains(t, bucket.Location(d), "file:///")
	require.Equal(t, bucket.Location(d), bucket.Location(bucket.WithTimeouts(encrypt(t, d, key(1)), stall)))
}

func TestTimeoutsStalledRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		raw := faultbucket.New()
		raw.SetFault(func(ctx context.Context, _ faultbucket.Request) error { <-ctx.Done(); return ctx.Err() })
		b := bucket.WithTimeouts(raw, stall)
		buckettest.Fails(t, t.Context(), b, os.ErrDeadlineExceeded)

		for size, extra := range map[int]time.Duration{0: 0, 32 << 10: 2 * time.Second, 5 << 20: 256*time.Second + stall} { // a probe follows a large upload
			start := time.Now()
			err := bucket.Put(t.Context(), b, "a", make([]byte, size))
			require.ErrorContains(t, err, "no progress")
			require.NotErrorIs(t, err, context.Canceled)
			require.Equal(t, stall+extra, time.Since(start))
		}

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(stall/2, cancel)
		require.ErrorIs(t, b.Delete(ctx, "a"), context.Canceled)
	})
}

// slowBucket transfers one byte or name after each of its delays.
type slowBucket struct {
	bucket.Bucket
	delays []time.Duration
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (b slowBucket) Create(ctx context.Context, _ string, r io.ReaderAt, _ int64) error {
	for i, d := range b.delays {
		if err := sleep(ctx, d); err != nil {
			return err
		}
		_, _ = r.ReadAt(make([]byte, 1), int64(i))
	}
	return nil
}

func (b slowBucket) Read(ctx context.Context, _ string, _, _ int64) (io.ReadCloser, error) {
	return io.NopCloser(&slowBody{ctx, b.delays}), nil
}

func (b slowBucket) List(ctx context.Context, _ string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, d := range b.delays {
			if !yield("a", sleep(ctx, d)) {
				return
			}
		}
	}
}

type slowBody struct {
	ctx    context.Context
	delays []time.Duration
}

func (b *slowBody) Read([]byte) (int, error) {
	if len(b.delays) == 0 {
		return 0, io.EOF
	}
	d := b.delays[0]
	b.delays = b.delays[1:]
	return 1, sleep(b.ctx, d)
}

func TestTimeoutsProgress(t *testing.T) {
	for last, want := range map[time.Duration]error{stall - 1: nil, stall + 1: os.ErrDeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			b := bucket.WithTimeouts(slowBucket{delays: []time.Duration{stall - 1, stall - 1, last}}, stall)
			require.ErrorIs(t, bucket.Put(t.Context(), b, "a", make([]byte, 3)), want)

			r, err := b.Read(t.Context(), "a", 0, bucket.ToEnd)
			require.NoError(t, err)
			for range 3 {
				require.NoError(t, err)
				time.Sleep(2 * stall)
				_, err = r.Read(make([]byte, 1))
			}
			require.ErrorIs(t, err, want)
			require.NoError(t, r.Close())

			var names int
			for _, err = range b.List(t.Context(), "") {
				names++
				time.Sleep(2 * stall)
			}
			require.ErrorIs(t, err, want)
			require.Equal(t, 3, names)
		})
	}
}
