package segments

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine/storetype"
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

// get asks for the start of a segment, and lets the downloads finish.
func (f *cacheFixture) get(i int) ([]byte, error) { return f.getAt(i, 0) }

func (f *cacheFixture) getAt(i int, position uint32) ([]byte, error) {
	defer synctest.Wait()
	return f.Get(1, f.segments[i], position, func() { f.woken.Add(1) })
}

// fill downloads all segments but the last, for which it returns the index after asking once.
func (f *cacheFixture) fill(t *testing.T) (last int) {
	for i := range f.segments {
		_, err := f.get(i)
		require.ErrorIs(t, err, storetype.ErrDownloading)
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
		for position := range uint32(3 * blockedMisses) { // the reader makes progress elsewhere
			_, err := f.getAt(0, position)
			require.NoError(t, err)
			_, err = f.get(last)
			require.ErrorIs(t, err, storetype.ErrDownloading)
		}
		require.Equal(t, 1, f.Metrics().Waiting)
		for range blockedMisses - 1 {
			_, err := f.get(last)
			require.ErrorIs(t, err, storetype.ErrDownloading)
		}
		for _, i := range []int{last, 0} {
			_, err := f.get(i)
			require.NoError(t, err)
		}
	})
}

// Each case has readers that never finish their segments, and a reader that needs one more segment.
func TestCacheServesReaderBesideOccupants(t *testing.T) {
	const slots = cacheBytesMin / entryBytesMin
	retries := func(uint32) uint32 { return 0 }
	for name, tt := range map[string]struct {
		occupants int
		pause     time.Duration
		position  func(read uint32) uint32
		evicted   bool // the reader has lost its segment to the occupants before
		within    time.Duration
	}{
		"retry each second":          {slots, time.Second, retries, false, holdTime},
		"retry at once":              {slots, 20 * time.Millisecond, retries, false, holdTime},
		"retry several batches":      {slots, 100 * time.Millisecond, func(read uint32) uint32 { return read % 3 }, false, holdTime},
		"skip a batch each second":   {slots, time.Second, func(read uint32) uint32 { return read }, false, stayTime},
		"more retries than slots":    {4 * slots, time.Second, retries, false, holdTime},
		"reader returns after pause": {4 * slots, time.Second, retries, true, refetchInterval},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := bucket.Dir(t.TempDir())
				c := NewCache(b, memory.Min, statelog.New(slog.New(slog.DiscardHandler), base.SystemClock{}))
				defer c.Close()
				var segments []layout.Segment
				for i := range tt.occupants + 1 {
					s, err := Putter(b, false)(t.Context(), 1, base.Offset(i+1), []byte{byte(i)})
					require.NoError(t, err)
					segments = append(segments, s)
				}
				read := func(ctx context.Context, i int, position uint32) error {
					wake := make(chan struct{}, 1)
					for ctx.Err() == nil {
						if _, err := c.Get(1, segments[i], position, func() { base.Signal(wake) }); !errors.Is(err, storetype.ErrDownloading) {
							return err
						}
						select {
						case <-wake:
						case <-ctx.Done():
						}
					}
					return ctx.Err()
				}
				ctx, stop := context.WithCancel(t.Context())
				var occupants sync.WaitGroup
				defer occupants.Wait()
				defer stop()
				settle := time.Second
				if tt.evicted {
					require.NoError(t, read(ctx, 0, 0))
					settle = 15 * time.Second
				}
				for i := range tt.occupants {
					occupants.Go(func() {
						for n := uint32(0); read(ctx, i+1, tt.position(n)) == nil; n++ {
							time.Sleep(tt.pause)
						}
					})
				}
				time.Sleep(settle + time.Duration(tt.occupants/slots-1)*2*holdTime) // all of them have been cached once
				wait, cancel := context.WithTimeout(ctx, tt.within+2*probeInterval)
				defer cancel()
				require.NoError(t, read(wait, 0, 1))

				before := c.Metrics().Bytes
				time.Sleep(3 * refetchInterval)
				require.LessOrEqual(t, c.Metrics().Bytes-before, int64(4), "the occupants repeat one download in each refetchInterval")
			})
		})
	}
}

func TestCacheRepeatsFailedDownload(t *testing.T) {
	withCache(t, func(t *testing.T, f *cacheFixture) {
		name := Name(1, f.segments[0])
		require.NoError(t, f.b.Delete(context.Background(), name))
		_, err := f.get(0)
		require.ErrorIs(t, err, storetype.ErrDownloading)
		_, err = f.get(0)
		require.ErrorIs(t, err, storetype.ErrRemote)
		require.ErrorContains(t, err, name)

		require.NoError(t, bucket.Put(t.Context(), f.b, name, []byte{0}))
		time.Sleep(failureTime)
		_, err = f.get(0)
		require.ErrorIs(t, err, storetype.ErrDownloading)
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
		require.ErrorIs(t, err, storetype.ErrClosed)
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
				_, err = c.Get(1, s, 0, func() {})
				require.ErrorIs(t, err, storetype.ErrDownloading)
			} else {
				c.Prefetch(1, s)
			}
			synctest.Wait()
		}
		require.EqualValues(t, 2*len(data), c.Metrics().Bytes, "the third segment's memory is left to other readers")
	})
}
