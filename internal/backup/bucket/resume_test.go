package bucket_test

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

// breaking has one object, of which each response has at most three bytes, and none from limit on.
type breaking struct {
	bucket.Bucket
	limit    int64
	err      error
	withData bool // the error comes with the last bytes
}

const alphabet = "abcdefghijklmnopqrstuvwxyz"

func (b breaking) Read(_ context.Context, _ string, offset, length int64) (io.ReadCloser, error) {
	rest := alphabet[offset:][:bucket.Clip(int64(len(alphabet)), offset, length)]
	n := min(int64(len(rest)), 3, b.limit-offset)
	var r io.Reader = strings.NewReader(rest[:n])
	if rest != "" {
		r = io.MultiReader(r, iotest.ErrReader(b.err))
	}
	if b.withData {
		r = iotest.DataErrReader(r)
	}
	return io.NopCloser(r), nil
}

func TestGetResumesBrokenTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			offset, length, limit int64
			err                   error
			want                  string
			fails                 bool
		}{
			{0, bucket.ToEnd, 99, io.ErrUnexpectedEOF, alphabet, false},
			{2, 9, 99, io.ErrUnexpectedEOF, "cdefghijk", false},
			{0, bucket.ToEnd, 7, io.ErrUnexpectedEOF, "abcdefg", true},
			{0, bucket.ToEnd, 0, io.ErrUnexpectedEOF, "", true},
			{0, bucket.ToEnd, 99, bucket.ErrCorrupt, "abc", true},
			{0, bucket.ToEnd, 99, fs.ErrPermission, "abc", true},
		} {
			for _, withData := range []bool{false, true} {
				got, err := bucket.Get(t.Context(), breaking{nil, c.limit, c.err, withData}, "a", c.offset, c.length, nil)
				require.Equal(t, c.want, string(got), "%+v", c)
				if c.fails {
					require.ErrorIs(t, err, c.err, "%+v", c)
				} else {
					require.NoError(t, err, "%+v", c)
				}
			}
		}
	})
}

// stalling falls silent after 10,000 bytes of each response.
type stalling struct{ bucket.Bucket }

func (b stalling) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	data, err := bucket.Get(ctx, b.Bucket, name, offset, length, nil)
	var r io.Reader = bytes.NewReader(data)
	if len(data) > 10_000 {
		r = io.MultiReader(io.LimitReader(r, 10_000), silence{ctx})
	}
	return io.NopCloser(r), err
}

type silence struct{ ctx context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

func TestGetResumesWithinAnEncryptedBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bucket.Encrypted(stalling{faultbucket.New()}, make([]byte, 32))
		require.NoError(t, err)
		b, want := bucket.WithTimeouts(b, time.Minute), bytes.Repeat([]byte(alphabet), 6000)
		require.NoError(t, bucket.Put(t.Context(), b, "a", want))
		for _, offset := range []int64{0, 70_000} {
			got, err := bucket.Get(t.Context(), b, "a", offset, bucket.ToEnd, nil)
			require.NoError(t, err)
			require.Equal(t, want[offset:], got)
		}
	})
}
