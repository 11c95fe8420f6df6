package remote

import (
	"context"
	"io"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// backedUp writes a backup with 2 MB in its snapshot and some log objects, and returns the end of the topic "s".
func backedUp(t *testing.T, b *leattest.Bucket) leat.Offset {
	m := keeper(t, b).start()
	m.write(10, 200_000)
	m.stop()
	defer m.start().stop()
	m.write(1, 100)
	return m.write(1, 100)
}

func TestRestoreOutlastsAnOutage(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		end := backedUp(t, b)
		for _, at := range []string{"snapshots/", "files/", names(t, b, "log/")[1]} {
			for _, fault := range []error{errDown, fs.ErrPermission} {
				m := keeper(t, b)
				var begun atomic.Bool
				began := sync.OnceValue(time.Now)
				m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
					if strings.HasPrefix(r.Name, at) {
						begun.Store(true)
					}
					if begun.Load() && time.Since(began()) < time.Hour {
						return fault
					}
					return nil
				})
				m.remote.ReadOnly = true
				require.Equal(t, end, m.start().end("s"))
				require.True(t, begun.Load())
				m.stop()
			}
		}
	})
}

func TestRestoreGivesUpOnAnUnreadableObject(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		backedUp(t, b)
		for _, fault := range []error{errDown, fs.ErrPermission} {
			m := keeper(t, b)
			m.freeze("files/", fault)
			require.ErrorIs(t, m.restore(time.Time{}), fault)
		}
	})
}

// brittle breaks each download of a file after 100 kB.
type brittle struct {
	leat.Bucket
	bytes atomic.Int64
}

func (b *brittle) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	const limit = 100_000
	body, err := b.Bucket.Read(ctx, name, offset, length)
	if err != nil || !strings.HasPrefix(name, "files/") {
		return body, err
	}
	if b.bytes.Add(min(length, limit)); length <= limit {
		return body, nil
	}
	return io.NopCloser(io.MultiReader(io.LimitReader(body, limit), iotest.ErrReader(errDown))), nil
}

func TestRestoreResumes(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		end := backedUp(t, b)
		for _, corrupt := range []bool{false, true} {
			m, link := keeper(t, b), &brittle{Bucket: b}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			require.ErrorIs(t, archive.Restore(ctx, link, archive.Target{FS: m.disk.FS(), Dir: dataDir, Keys: testenv.Keys(), Progress: func(p archive.Progress) {
				if p.Bytes > p.TotalBytes*3/4 {
					cancel()
				}
			}}, time.Time{}), context.Canceled)
			m.disk.Crash(0)
			if fsys, dir := m.disk.FS(), dataDir+"/restore.unfinished/values/"; corrupt {
				files, err := fsys.List(dir)
				require.NoError(t, err)
				for _, name := range append(files, "../marker.manifest.999999.MANIFEST-999999") {
					f, err := fsys.OpenReadWrite(fsys.PathJoin(dir, name), "")
					require.NoError(t, err)
					_, err = f.WriteAt([]byte("wrong"), 0)
					require.NoError(t, err)
					require.NoError(t, f.Close())
				}
			}
			m.remote.Bucket, m.remote.ReadOnly = link, true
			require.Equal(t, end, m.start().end("s"))
			require.Equal(t, corrupt, link.bytes.Load() > 2_500_000)
		}
	})
}

func TestRestoreOfManySmallLogObjects(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, c := keeper(t, b).start(), keeper(t, b)
		for i := range 320 {
			m.write(1, 100+i%100/99*500_000)
		}
		c.bucket.SetFault(func(context.Context, leattest.BucketRequest) error { time.Sleep(time.Second); return nil })
		c.remote.ReadOnly = true
		began := time.Now()
		require.EqualValues(t, 320, c.start().end("s"))
		require.Less(t, time.Since(began), 25*time.Second)
	})
}

func TestRejectedSuccessorKeepsItsDownload(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		backedUp(t, b)
		old, next, link := keeper(t, b).start(), keeper(t, b), &brittle{Bucket: b}
		end := old.write(1, 100)
		next.remote.Bucket = link
		defer old.keepWriting(25, 2*time.Second, old.stop)()
		require.ErrorIs(t, next.open(), leat.ErrFenced)
		link.bytes.Store(0)
		require.Equal(t, end+25, next.start().end("s"))
		require.Less(t, link.bytes.Load(), int64(1<<20))
	})
}

func TestOpenDoesNotCompleteAnEarlierTimeWithTheNewest(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, c, ends := keeper(t, b).start(), keeper(t, b), moments{}
		ends.write(m, 1)
		m.write(1, 100)
		m.stop()
		for at, want := range ends {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			target := archive.Target{FS: c.disk.FS(), Dir: dataDir, Keys: testenv.Keys(), Progress: func(archive.Progress) { cancel() }}
			require.ErrorIs(t, archive.Restore(ctx, b, target, at), context.Canceled)
			c.remote.TakeOver = true
			require.ErrorContains(t, c.open(), "repeat that restore")
			require.NoError(t, c.restore(at))
			require.Equal(t, want, c.start().end("s"))
		}
	})
}
