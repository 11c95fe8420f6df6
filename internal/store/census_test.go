package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/test/testenv"
)

// writeKeys sets n keys of a kind to values of the given size, or deletes them if it is negative.
func writeKeys(t *testing.T, s *Store, kind byte, n, size int) {
	t.Helper()
	require.NoError(t, s.WriteDirectly(false, func(b *kv.Batch) error {
		for i := range n {
			if key := append(keys.Partition(kind, 1), 1, byte(i)); size < 0 {
				require.NoError(t, b.Delete(key))
			} else {
				require.NoError(t, b.Set(key, testenv.Noise(size, i)))
			}
		}
		return nil
	}))
}

func sweepAfter(t *testing.T, s *Store, d time.Duration) {
	t.Helper()
	time.Sleep(d)
	require.NoError(t, s.Sweep(t.Context()))
	synctest.Wait()
}

func TestSweepMeasuresAndFreesEveryKind(t *testing.T) {
	const value = 32 << 10
	for name, c := range map[string]struct {
		kind byte
		size int // of the new values
	}{
		"overwritten rows":           {keys.KindRows, 1},
		"deleted share state":        {keys.KindShare, -1},
		"overwritten producer state": {keys.KindProducers, 1},
		"deleted Raft entries":       {keys.KindRaftEntry, -1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()
				writeKeys(t, s, c.kind, 64, value)
				require.NoError(t, s.Flush())
				sweepAfter(t, s, time.Minute)
				require.Zero(t, s.GarbageBytes())

				writeKeys(t, s, c.kind, 16, c.size) // too little to free
				sweepAfter(t, s, time.Minute)
				require.InEpsilon(t, 16*value, s.GarbageBytes(), 0.01)

				writeKeys(t, s, c.kind, 64, c.size)
				sweepAfter(t, s, time.Minute)
				require.Zero(t, s.GarbageBytes())
				require.Zero(t, s.KV().Metrics().BlobFiles.LiveSize)
			})
		})
	}
}

func TestSweepReadsOnlyChangedKinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		writeKeys(t, s, keys.KindRows, 200, 1)
		writeKeys(t, s, keys.KindShare, 10, 1)
		require.NoError(t, s.Flush())
		sweepAfter(t, s, time.Minute)
		read := db.Inspect(s.DB).CensusKeys.Load()
		writeKeys(t, s, keys.KindShare, 10, 1)
		sweepAfter(t, s, time.Second)
		require.Equal(t, read, db.Inspect(s.DB).CensusKeys.Load(), "the last measurement is recent")
		for range 2 {
			sweepAfter(t, s, time.Hour)
			require.Equal(t, read+10, db.Inspect(s.DB).CensusKeys.Load())
		}
	})
}

// A compaction keeps the entries that a snapshot can read, in the same sstable as those that replace them.
func TestSweepFreesWhatASnapshotKept(t *testing.T) {
	const value = 32 << 10
	for name, c := range map[string]struct {
		size   int // of the new values
		reopen bool
	}{
		"overwritten":              {size: 1},
		"deleted":                  {size: -1},
		"overwritten and reopened": {size: 1, reopen: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				opts := db.Options{Dir: "log", FS: db.NewMemFS()}
				s, err := Open(opts)
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()
				requireIdle := func() {
					t.Helper()
					work := func() [3]int64 {
						m := s.KV().Metrics()
						return [3]int64{m.Flush.Count, m.Compact.Count, db.Inspect(s.DB).CensusKeys.Load()}
					}
					sweepAfter(t, s, time.Minute)
					before := work()
					sweepAfter(t, s, time.Hour)
					require.Equal(t, before, work())
				}
				writeKeys(t, s, keys.KindRows, 64, value)
				require.NoError(t, s.Flush())
				view := s.RowView()
				writeKeys(t, s, keys.KindRows, 64, c.size)
				for range 3 {
					sweepAfter(t, s, time.Minute)
					require.InEpsilon(t, 64*value, s.GarbageBytes(), 0.01)
				}
				requireIdle()

				require.NoError(t, view.Close())
				if c.reopen {
					require.NoError(t, s.Close())
					s, err = Open(opts)
					require.NoError(t, err)
				}
				sweepAfter(t, s, time.Minute)
				require.Zero(t, s.KV().Metrics().BlobFiles.LiveSize)
				require.Zero(t, s.GarbageBytes())
				requireIdle()
				live, err := db.Inspect(s.DB).LiveBytes(t.Context(), []byte{keys.KindRows}, []byte{keys.KindRows + 1})
				require.NoError(t, err)
				require.Equal(t, c.size > 0, live > 0)
			})
		})
	}
}

func TestSweepUnderOverlappingSnapshots(t *testing.T) {
	const value = 32 << 10
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		writeKeys(t, s, keys.KindRows, 64, value)
		require.NoError(t, s.Flush())
		view := s.RowView()
		writeKeys(t, s, keys.KindRows, 64, 1)
		for range 4 {
			sweepAfter(t, s, time.Minute)
			next := s.RowView()
			require.NoError(t, view.Close())
			view = next
		}
		require.Zero(t, s.KV().Metrics().BlobFiles.LiveSize)
		require.Zero(t, s.GarbageBytes())

		// What is left of the rewrite must not keep the census from completing.
		require.NoError(t, s.WriteDirectly(false, func(b *kv.Batch) error {
			return b.RangeKeyDelete(keys.Partition(keys.KindAborted, 1), keys.Partition(keys.KindAborted, 2))
		}))
		require.NoError(t, s.Flush())
		sweepAfter(t, s, time.Minute)
		sweepAfter(t, s, time.Minute)
		require.EqualValues(t, 1<<keys.Kinds-1, db.Inspect(s.DB).UnchangedKinds.Load())
	})
}

func TestGarbageInPartlyUsedBlobFiles(t *testing.T) {
	const value = 32 << 10
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		garbageAfter := func(overwritten int) int64 {
			writeKeys(t, s, keys.KindProducers, overwritten, 1)
			for range 3 {
				sweepAfter(t, s, time.Minute)
				require.NoError(t, s.ReclaimDue(t.Context()))
				synctest.Wait()
			}
			return s.Metrics().GarbageBytes
		}
		writeKeys(t, s, keys.KindProducers, 128, value)
		require.NoError(t, s.Flush())
		require.InEpsilon(t, 48*value, garbageAfter(48), 0.01, "too little to rewrite the file")
		require.Zero(t, garbageAfter(96))
		require.InEpsilon(t, 32*value, s.KV().Metrics().BlobFiles.LiveSize, 0.01)
	})
}
