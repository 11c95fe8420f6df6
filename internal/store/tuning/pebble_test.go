package tuning

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/test/testenv"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

func TestPebbleAsksForPolicyOnCompactionGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewBlobMerger(BlobOptions{})
		s := NewScheduler(m, func() bool { return false })
		o := &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest, DisableAutomaticCompactions: true,
			EventListener: &pebble.EventListener{CompactionBegin: m.CompactionBegan, CompactionEnd: m.CompactionEnded}}
		o.Experimental.CompactionScheduler = s
		o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
			return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 256, MaxBlobReferenceDepth: m.ReferenceDepth(), TargetGarbageRatio: 1}
		}
		db, err := pebble.Open("db", o)
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		flush := func(key string) { // "z" makes the sstables overlap
			require.NoError(t, errors.Join(db.Set([]byte(key), make([]byte, 1000), nil), db.Set([]byte("z"), nil, nil), db.Flush()))
		}
		flush("a")
		flush("b")
		require.NoError(t, errors.Join(s.Compact(t.Context(), db, []byte("a"), []byte("z")), m.Measure(db)))
		require.EqualValues(t, 2, m.References(), "Pebble merges blob files although BlobMerger has not asked for it")
		flush("c")
		require.NoError(t, errors.Join(s.Merge(t.Context(), db, []byte("a"), []byte("z")), m.Measure(db)))
		require.EqualValues(t, 1, m.References(), "BlobMerger needs Pebble to call ValueSeparationPolicy after CompactionBegin, on the same goroutine")
		require.Empty(t, m.merging, "BlobMerger needs Pebble to call CompactionEnd on the goroutine of CompactionBegin")
	})
}

// slowCompactionFS makes compactions outlast flushes.
type slowCompactionFS struct {
	vfs.FS
	delay func() time.Duration // called on the compaction's goroutine
}

func (fs slowCompactionFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-compaction" {
		time.Sleep(fs.delay())
	}
	return fs.FS.Create(name, category)
}

// openWithAlternator opens a database that has one key of one byte per table. The key determines how long a compaction takes.
func openWithAlternator(t *testing.T, compactL0, stopL0 int, delay func(key byte) time.Duration) (*Scheduler, *pebble.DB) {
	s := NewScheduler(NewBlobMerger(BlobOptions{}), func() bool { return false })
	var keys sync.Map // by the compaction's goroutine
	o := &pebble.Options{L0CompactionThreshold: compactL0, L0StopWritesThreshold: stopL0, EventListener: &pebble.EventListener{
		FlushEnd: func(pebble.FlushInfo) { s.FlushEnded() },
		CompactionBegin: func(c pebble.CompactionInfo) {
			keys.Store(goroutine.Current(), c.Input[0].Tables[0].Smallest.UserKey[0])
		},
	}}
	o.FS = slowCompactionFS{vfs.NewMem(), func() time.Duration {
		key, _ := keys.Load(goroutine.Current())
		return delay(key.(byte))
	}}
	o.Experimental.CompactionScheduler = s
	o.Experimental.SpanPolicyFunc = func(key []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{}, []byte{key[0] + 1}, nil
	}
	o.CompactionConcurrencyRange = func() (int, int) { return 1, 2 }
	db, err := pebble.Open("db", o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return s, db
}

const hotKey = 'k'

// flushEachSecond writes and flushes hotKey n times, and returns the peak number of sublevels in L0.
func flushEachSecond(t *testing.T, db *pebble.DB, n int) (peak int) {
	for range n {
		require.NoError(t, errors.Join(db.Set([]byte{hotKey}, nil, nil), db.Flush()))
		peak = max(peak, int(db.Metrics().Levels[0].Sublevels))
		time.Sleep(time.Second)
	}
	return peak
}

func TestPebbleRunsManualCompactionUnderLoad(t *testing.T) {
	const short = 3510 * time.Millisecond
	for name, c := range map[string]struct {
		writes         int // one per second, after the compaction was requested
		stopL0         int
		delay, timeout time.Duration
		want           error
	}{
		"writes continue":                {writes: 200, delay: short, timeout: 3 * time.Minute},
		"compactions outlast a period":   {writes: 300, delay: (2*periodFlushes)*time.Second + 10*time.Millisecond, timeout: 4 * time.Minute},
		"writes end":                     {writes: periodFlushes + 4, delay: short, timeout: time.Minute},
		"canceled above the limit of L0": {writes: periodFlushes + 10, stopL0: periodFlushes + 8, delay: time.Minute, timeout: 50 * time.Second, want: context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, db := openWithAlternator(t, 2, cmp.Or(c.stopL0, 1000), func(byte) time.Duration { return c.delay })
				flushEachSecond(t, db, 4)
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				var manual errgroup.Group
				manual.Go(func() error { return s.Compact(ctx, db, []byte("a"), []byte("z")) })
				synctest.Wait()
				flushEachSecond(t, db, c.writes)
				require.ErrorIs(t, manual.Wait(), c.want)
				time.Sleep(time.Hour)
				require.Zero(t, db.Metrics().Levels[0].TablesCount, "the automatic compactions have not resumed")
			})
		})
	}
}

func TestPebbleRunsAutomaticCompactionsBesideManualOnes(t *testing.T) {
	const writes = 400
	for name, delays := range map[string]map[byte]time.Duration{ // one caller compacts each key repeatedly
		"one long compaction": {'a': writes * time.Second},
		"two callers":         {'a': 41030 * time.Millisecond, 'c': 41070 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, db := openWithAlternator(t, 4, 1000, func(key byte) time.Duration { return delays[key] })
				ctx, cancel := context.WithCancel(t.Context())
				var manual errgroup.Group
				for key := range delays {
					manual.Go(func() (err error) {
						for err == nil {
							err = errors.Join(db.Set([]byte{key}, nil, nil), s.Compact(ctx, db, []byte{key}, []byte{key, 0}))
						}
						return err
					})
					synctest.Wait()
				}
				peak := flushEachSecond(t, db, writes)
				cancel()
				require.ErrorIs(t, manual.Wait(), context.Canceled)
				require.Less(t, peak, writes/2, "sublevels in L0")
			})
		})
	}
}

func TestPebbleReturnsErrorOfManualCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &pebble.Options{FS: &slowCompactionFS{vfs.NewMem(), func() time.Duration { return time.Second }},
			EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}}
		blobs := NewBlobMerger(BlobOptions{})
		s := NewScheduler(blobs, func() bool { return false })
		o.Experimental.CompactionScheduler = s
		o.EventListener.FlushEnd = func(pebble.FlushInfo) { s.FlushEnded() }
		Configure(o, blobs)
		o.LBaseMaxBytes = 64 << 10
		db, err := pebble.Open("db", o)
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		ingest := func(prefix byte, kib int, corrupt bool) {
			f, err := o.FS.Create("table", "")
			require.NoError(t, err)
			w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), o.MakeWriterOptions(0, db.TableFormat()))
			for i := range kib {
				require.NoError(t, w.Set([]byte{prefix, byte(i >> 8), byte(i)}, testenv.Noise(1<<10, i)))
			}
			require.NoError(t, w.Close())
			if corrupt {
				f, err = o.FS.OpenReadWrite("table", "")
				require.NoError(t, err)
				_, err = f.WriteAt([]byte("corrupt"), int64(kib)<<10/2)
				require.NoError(t, errors.Join(err, f.Close()))
			}
			require.NoError(t, db.Ingest(t.Context(), []string{"table"}))
		}
		ingest('z', 4000, false) // large enough for three levels
		for level := bottomLevel; level >= bottomLevel-2; level-- {
			ingest('a', 20, level == bottomLevel-2)
			require.NotZero(t, db.Metrics().Levels[level].TablesCount)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err = s.Compact(ctx, db, []byte("a"), []byte("b"))
		require.True(t, pebble.IsCorruptionError(err), "got %v", err)

		flushEachSecond(t, db, 1)
		require.Equal(t, o.Experimental.MultiLevelCompactionHeuristic, kv.PebbleOptions(s.alternator.live).Experimental.MultiLevelCompactionHeuristic,
			"automatic compactions write less with three levels")
	})
}
