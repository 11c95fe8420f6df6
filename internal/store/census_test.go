package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
)

// writeKeys sets n keys of a kind to values of the given size, or deletes them if it is negative.
func writeKeys(t *testing.T, s *Store, kind byte, n, size int) {
	t.Helper()
	require.NoError(t, s.writeDirectly(false, func(b *pebble.Batch) error {
		for i := range n {
			if key := append(keys.Partition(kind, 1), 1, byte(i)); size < 0 {
				require.NoError(t, b.Delete(key, nil))
			} else {
				require.NoError(t, b.Set(key, make([]byte, size), nil))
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
				s, err := Open(Options{Dir: "log", FS: NewMemFS()})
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
				require.Zero(t, s.db.Metrics().BlobFiles.LiveSize)
			})
		})
	}
}

func TestSweepReadsOnlyChangedKinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(Options{Dir: "log", FS: NewMemFS()})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		writeKeys(t, s, keys.KindRows, 200, 1)
		writeKeys(t, s, keys.KindShare, 10, 1)
		require.NoError(t, s.Flush())
		sweepAfter(t, s, time.Minute)
		read := s.counters.censusKeys.Load()
		writeKeys(t, s, keys.KindShare, 10, 1)
		sweepAfter(t, s, time.Second)
		require.Equal(t, read, s.counters.censusKeys.Load(), "the last measurement is recent")
		for range 2 {
			sweepAfter(t, s, time.Hour)
			require.Equal(t, read+10, s.counters.censusKeys.Load())
		}
	})
}
