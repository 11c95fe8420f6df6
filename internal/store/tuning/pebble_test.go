package tuning

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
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
