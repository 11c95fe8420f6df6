package tuning

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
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

// slowCompactionFS makes each compaction outlast several flushes.
type slowCompactionFS struct {
	vfs.FS
	delay time.Duration
}

func (fs slowCompactionFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-compaction" {
		time.Sleep(fs.delay)
	}
	return fs.FS.Create(name, category)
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
		"compactions outlast a turn":     {writes: 300, delay: (2*turnFlushes)*time.Second + 10*time.Millisecond, timeout: 4 * time.Minute},
		"writes end":                     {writes: turnFlushes + 4, delay: short, timeout: time.Minute},
		"canceled above the limit of L0": {writes: turnFlushes + 10, stopL0: turnFlushes + 8, delay: time.Minute, timeout: 50 * time.Second, want: context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewScheduler(NewBlobMerger(BlobOptions{}), func() bool { return false })
				o := &pebble.Options{FS: slowCompactionFS{vfs.NewMem(), c.delay}, L0CompactionThreshold: 2, L0StopWritesThreshold: cmp.Or(c.stopL0, 1000),
					EventListener: &pebble.EventListener{FlushEnd: func(pebble.FlushInfo) { s.FlushEnded() }}}
				o.Experimental.CompactionScheduler = s
				o.CompactionConcurrencyRange = func() (int, int) { return 1, 2 }
				db, err := pebble.Open("db", o)
				require.NoError(t, err)
				defer func() { require.NoError(t, db.Close()) }()
				write := func(n int) (err error) {
					for range n {
						err = errors.Join(err, db.Set([]byte("k"), nil, nil), db.Flush())
						time.Sleep(time.Second)
					}
					return err
				}
				require.NoError(t, write(4))
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				var manual errgroup.Group
				manual.Go(func() error { return s.Compact(ctx, db, []byte("a"), []byte("z")) })
				synctest.Wait()
				require.NoError(t, write(c.writes))
				require.ErrorIs(t, manual.Wait(), c.want)
				time.Sleep(time.Hour)
				require.Zero(t, db.Metrics().Levels[0].TablesCount, "the automatic compactions have not resumed")
			})
		})
	}
}
