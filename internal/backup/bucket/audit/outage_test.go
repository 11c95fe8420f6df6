package audit

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// flapping is down for the last 15 s of each minute. Each download gets 500 bytes a second, as with 16 on 64 kbit/s.
type flapping struct{ bucket.Bucket }

func isDown() bool { return time.Now().Second() >= 45 }

func (b flapping) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if isDown() {
		return nil, io.ErrClosedPipe
	}
	body, err := b.Bucket.Read(ctx, name, offset, length)
	return flappingBody{body}, err
}

type flappingBody struct{ io.ReadCloser }

func (b flappingBody) Read(p []byte) (int, error) {
	if time.Sleep(time.Second); isDown() {
		return 0, io.ErrClosedPipe
	}
	return b.ReadCloser.Read(p[:min(len(p), 500)])
}

func TestDownloadOutlastsOutagesWithinAnEncryptedBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSet(t, 1, 60_000, true)
		b, err := bucket.Encrypted(flapping{s}, make([]byte, 32))
		require.NoError(t, err)
		s.auditor = New(bucket.WithTimeouts(b, time.Minute), "control", "seed")
		require.Empty(t, s.passes(1, true))
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
		s.objects[0].Sum++
		require.Equal(t, []string{"o/0"}, s.passes(1, true))
	})
}

func TestFailedProbeEndsNoDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSet(t, 100, 20_000, false)
		s.auditor = New(flapping{s}, "control", "seed")
		time.Sleep(40 * time.Second)
		_, err := s.auditor.Pass(t.Context(), []string{"o/"}, func(yield func(Object)) error {
			for _, o := range s.objects {
				o.Sum++
				yield(o)
			}
			return nil
		}, true)
		require.ErrorIs(t, err, io.ErrClosedPipe)
		require.NotEmpty(t, s.auditor.Found())
	})
}
