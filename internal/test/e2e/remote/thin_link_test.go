package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
)

var errBroken = errors.New("connection reset")

// thinLink is a way to a bucket whose transfers share a rate, and all break at an interval.
type thinLink struct {
	leat.Bucket
	bytesPerSecond, lasts atomic.Int64 // 0 for no limit
	sent, received        atomic.Int64

	mu   sync.Mutex
	free time.Time
}

func (m *machine) thinLink() *thinLink {
	l := &thinLink{Bucket: m.bucket}
	m.remote.Bucket = l
	return l
}

func (l *thinLink) set(bytesPerSecond int64, lasts time.Duration) {
	l.bytesPerSecond.Store(bytesPerSecond)
	l.lasts.Store(int64(lasts))
}

// carry takes the time of some bytes, in a transfer that began at a time.
func (l *thinLink) carry(ctx context.Context, bytes int, began time.Time) error {
	if rate := l.bytesPerSecond.Load(); rate > 0 {
		l.mu.Lock()
		wait := max(time.Until(l.free), 0) + time.Duration(bytes)*time.Second/time.Duration(rate)
		l.free = time.Now().Add(wait)
		l.mu.Unlock()
		time.Sleep(wait)
	}
	if lasts := time.Duration(l.lasts.Load()); lasts > 0 && time.Now().Truncate(lasts).After(began) {
		return errBroken
	}
	return ctx.Err()
}

const packetBytes = 8 << 10

func (l *thinLink) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	for at, began, packet := int64(0), time.Now(), make([]byte, packetBytes); at < size; at += packetBytes {
		n, err := r.ReadAt(packet[:min(packetBytes, size-at)], at)
		if l.sent.Add(int64(n)); err != nil && err != io.EOF {
			return err
		}
		if err := l.carry(ctx, n, began); err != nil {
			return err
		}
	}
	return l.Bucket.Create(ctx, name, r, size)
}

func (l *thinLink) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := l.Bucket.Read(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	return &thinBody{body, ctx, l, time.Now()}, nil
}

type thinBody struct {
	io.ReadCloser
	ctx   context.Context
	link  *thinLink
	began time.Time
}

func (b *thinBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), packetBytes)])
	b.link.received.Add(int64(n))
	if broken := b.link.carry(b.ctx, n, b.began); broken != nil {
		return 0, broken
	}
	return n, err
}

func TestBacklogCrossesBreakingLink(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		link := m.thinLink()
		m.start().write(100, 20_000) // a fast link says nothing about a later one
		m.bucket.SetFault(down)
		for range 10 {
			fill(t, m.Log, "s", 10, 20_000)
			time.Sleep(2 * time.Second)
		}
		link.set(8000, time.Minute)
		link.sent.Store(0)
		m.bucket.SetFault(nil)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		require.NoError(t, m.WaitBackup(ctx))
		require.Less(t, link.sent.Load(), int64(3_000_000))
		link.set(0, 0)
		require.EqualValues(t, 200, restoredEnd(t, b, time.Time{}))
	})
}

func TestRestoreCrossesBreakingLink(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		m.start().write(1, 100)
		end := m.write(2, 900_000)
		m.kill()
		m = newMachine(t, b, "copy")
		link := m.thinLink()
		link.set(8000, time.Minute)
		require.NoError(t, m.restore(time.Time{}))
		require.Less(t, link.received.Load(), int64(2_100_000))
		link.set(0, 0)
		m.remote.ReadOnly = true
		require.Equal(t, end, m.start().end("s"))
	})
}

func TestVerificationTakesNoBreakingLinkForDamage(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		link := m.thinLink()
		m.start().write(2, 900_000)
		m.stop()
		m.start().write(1, 100)
		link.set(8000, time.Minute)
		time.Sleep(30 * time.Hour)
		require.Greater(t, link.received.Load(), int64(900_000), "a large file was checked")
		require.Zero(t, m.Metrics().Remote.VerifyErrors)
		link.set(0, 0)
	})
}

func TestSnapshotCrossesBreakingLink(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		link := m.thinLink()
		m.start().write(1, 100)
		m.bucket.SetFault(down)
		fill(t, m.Log, "s", 3, 900_000)
		m.kill() // the commits now need a snapshot
		m.bucket.SetFault(nil)
		link.set(16_000, 19*time.Second)
		link.sent.Store(0)
		m.start()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.NoError(t, m.WaitBackup(ctx))
		require.Less(t, link.sent.Load(), int64(8_000_000))
		link.set(0, 0)
		require.EqualValues(t, 4, restoredEnd(t, b, time.Time{}))

		end := m.write(1, 100)
		time.Sleep(72 * time.Hour) // later snapshots reuse the parts, which are verified and not collected
		require.Zero(t, m.Metrics().Remote.VerifyErrors)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

// withLargeFile returns a stopped machine whose next snapshot must upload a file with some records of 900 KB.
func withLargeFile(t *testing.T, b *leattest.Bucket, records int) (*machine, *thinLink) {
	m := keeper(t, b)
	m.config.Remote, seam.Of(&m.config).ApartBytes = nil, 0
	fill(t, m.start().Log, "s", records, 900_000)
	m.stop()
	m.config.Remote = &m.remote
	return m, m.thinLink()
}

func parts(t *testing.T, b leat.Bucket) []string {
	return slices.DeleteFunc(names(t, b, "files/"), func(name string) bool { return strings.Count(name, "_") < 2 })
}

func TestSnapshotHasMorePartsThanRoundTripsBetweenOutages(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := withLargeFile(t, b, 8)
		link.set(8000, time.Minute)
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
			if time.Now().Second() < 15 {
				return errDown
			}
			time.Sleep(time.Second)
			return nil
		})
		require.NoError(t, m.start().waitBackup(4*time.Hour))
		require.Greater(t, len(parts(t, b)), 30)
		_ = m.Close() // it may meet an outage
		require.NoError(t, m.start().waitBackup(time.Hour))
		require.EqualValues(t, 8, restoredEnd(t, b, time.Time{}))
	})
}

func TestPartsFitTheTimeBetweenBreaks(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := withLargeFile(t, b, 10)
		link.set(40_000, time.Minute)
		require.NoError(t, m.start().waitBackup(time.Hour))
		require.Less(t, link.sent.Load(), int64(14_000_000))
		require.Less(t, len(parts(t, b)), 30)
		manifest, err := bucket.Get(t.Context(), b, names(t, b, "snapshots/")[0], 0, bucket.ToEnd, nil)
		require.NoError(t, err)
		require.Less(t, len(manifest), 2500)
		require.EqualValues(t, 10, restoredEnd(t, b, time.Time{}))
	})
}

func TestDamagedPartsAreReplaced(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := withLargeFile(t, b, 1)
		m.remote.Retention = 1000 * time.Hour // the corrupt ones stay
		link.set(8000, time.Minute)
		require.NoError(t, m.start().waitBackup(time.Hour))
		time.Sleep(5 * time.Hour) // the store moves the record to a blob file, which is listed first
		link.set(0, 0)
		for i, name := range parts(t, b)[1:4] {
			damage(t, b, name, i == 2)
			for found, began := m.Metrics().Remote.VerifyErrors, time.Now(); m.Metrics().Remote.VerifyErrors == found; time.Sleep(time.Hour) {
				require.Less(t, time.Since(began), 100*time.Hour, "%s of %v", name, parts(t, b))
			}
			require.NoError(t, m.waitBackup(time.Hour))
			require.EqualValues(t, 1, restoredEnd(t, b, time.Time{}))
		}
	})
}

func TestVerificationFindsCorruptionAcrossOutages(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := withLargeFile(t, b, 1)
		m.start()
		time.Sleep(5*time.Hour + 30*time.Minute) // the store moves the record to a blob file
		files := names(t, b, "files/")
		blob := files[slices.IndexFunc(files, func(name string) bool { return strings.Contains(name, ".blob-900") })]
		damage(t, b, blob, false)
		link.set(8000, time.Minute)
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
			if time.Now().Second() < 15 {
				return errDown
			}
			return nil
		})
		time.Sleep(72 * time.Hour)
		require.NoError(t, m.waitBackup(time.Hour))
		require.NotEmpty(t, parts(t, b), "the file is uploaded again")
		require.EqualValues(t, 1, restoredEnd(t, b, time.Time{}))
	})
}

func TestVerificationListsAcrossOutages(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		link := m.thinLink()
		m.bill().link = link
		m.start().write(1, 100)
		for i := range 2000 { // the link does not last for a page of them
			require.NoError(t, bucket.Put(t.Context(), b, fmt.Sprintf("segments/%020d/%020d-%016x", 1000, i, i), nil))
		}
		m.flap(link, 28*time.Second, 15*time.Second)
		time.Sleep(90 * time.Minute)
		require.Less(t, time.Since(m.Metrics().Remote.Verified), time.Hour)
	})
}
