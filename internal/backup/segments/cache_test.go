package segments

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/layout"
)

// cacheFixture has one segment more than its Cache holds.
type cacheFixture struct {
	*Cache
	segments []layout.Segment
	woken    atomic.Int64
}

func withCache(t *testing.T, fn func(t *testing.T, f *cacheFixture)) {
	synctest.Test(t, func(t *testing.T) {
		b := bucket.Dir(t.TempDir())
		f := &cacheFixture{Cache: NewCache(b, memory.Default, statelog.New(slog.New(slog.DiscardHandler), base.SystemClock{}))}
		defer f.Close()
		for i := range CacheBytes/entryBytesMin + 1 {
			s, err := Putter(b, false)(t.Context(), 1, base.Offset(i+1), []byte{byte(i)})
			require.NoError(t, err)
			f.segments = append(f.segments, s)
		}
		fn(t, f)
	})
}

// get asks for a segment, and lets the downloads finish.
func (f *cacheFixture) get(i int) ([]byte, error) {
	defer synctest.Wait()
	return f.Get(1, f.segments[i], func() { f.woken.Add(1) })
}

// fill downloads all segments but the last, for which it returns the index after asking once.
func (f *cacheFixture) fill(t *testing.T) (last int) {
	for i := range f.segments {
		_, err := f.get(i)
		require.ErrorIs(t, err, store.ErrDownloading)
	}
	last = len(f.segments) - 1
	require.Equal(t, CacheMetrics{Bytes: int64(last), Waiting: 1}, f.Metrics())
	return last
}

func TestCacheReplacesFinishedSegment(t *testing.T) {
	withCache(t, func(t *testing.T, f *cacheFixture) {
		last := f.fill(t)
		f.Done(1, f.segments[3])
		synctest.Wait()
		for i := range f.segments {
			if i != 3 {
				data, err := f.get(i)
				require.NoError(t, err)
				require.Equal(t, []byte{byte(i)}, data)
			}
		}
		require.Equal(t, CacheMetrics{Bytes: int64(last + 1)}, f.Metrics())
	})
}

func TestCacheEvictsUnfinishedSegmentOnlyForBlockedReader(t *testing.T) {
	withCache(t, func(t *testing.T, f *cacheFixture) {
		last := f.fill(t)
		time.Sleep(holdTime)
		for range 3 * blockedMisses { // the reader makes progress elsewhere
			_, err := f.get(0)
			require.NoError(t, err)
			_, err = f.get(last)
			require.ErrorIs(t, err, store.ErrDownloading)
		}
		require.Equal(t, 1, f.Metrics().Waiting)
		for range blockedMisses - 1 {
			_, err := f.get(last)
			require.ErrorIs(t, err, store.ErrDownloading)
		}
		for _, i := range []int{last, 0} {
			_, err := f.get(i)
			require.NoError(t, err)
		}
	})
}

func TestCacheRepeatsFailedDownload(t *testing.T) {
	withCache(t, func(t *testing.T, f *cacheFixture) {
		name := Name(1, f.segments[0])
		require.NoError(t, f.b.Delete(context.Background(), name))
		_, err := f.get(0)
		require.ErrorIs(t, err, store.ErrDownloading)
		_, err = f.get(0)
		require.ErrorIs(t, err, store.ErrRemote)
		require.ErrorContains(t, err, name)

		require.NoError(t, bucket.Put(t.Context(), f.b, name, []byte{0}))
		time.Sleep(failureTime)
		_, err = f.get(0)
		require.ErrorIs(t, err, store.ErrDownloading)
		_, err = f.get(0)
		require.NoError(t, err)
		require.Equal(t, CacheMetrics{Bytes: 1, Errors: 1}, f.Metrics())
	})
}

func TestCacheWakesWaitingReaderAtClose(t *testing.T) {
	withCache(t, func(t *testing.T, f *cacheFixture) {
		last := f.fill(t)
		before := f.woken.Load()
		f.Close()
		require.Equal(t, before+1, f.woken.Load())
		_, err := f.get(last)
		require.ErrorIs(t, err, store.ErrClosed)
	})
}

func TestSmallestCachePrefetchesOneSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := bucket.Dir(t.TempDir())
		c := NewCache(b, memory.Min, statelog.New(slog.New(slog.DiscardHandler), base.SystemClock{}))
		defer c.Close()
		data := make([]byte, store.SegmentBytes)
		for i := range 3 {
			s, err := Putter(b, false)(t.Context(), 1, base.Offset(i+1), data)
			require.NoError(t, err)
			if i == 0 {
				_, err = c.Get(1, s, func() {})
				require.ErrorIs(t, err, store.ErrDownloading)
			} else {
				c.Prefetch(1, s)
			}
			synctest.Wait()
		}
		require.EqualValues(t, 2*len(data), c.Metrics().Bytes, "the third segment's memory is left to other readers")
	})
}
