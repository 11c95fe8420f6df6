package store

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

func TestRevisitSurvivesRestart(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	requireRevisit := func(want int64, why string) {
		t.Helper()
		s, p = reopen(t, s, p.id)
		require.Equal(t, want, p.Revisit(), why)
		require.NoError(t, s.Peek([]base.PartitionID{p.id}, func(_ int, k Peek, err error) {
			require.NoError(t, err)
			require.Equal(t, want, k.Revisit, why)
		}))
	}
	put(t, p, "a", "1", "a", "-", "b", "1", "c", "1")
	compact(t, p, CompactOptions{Now: 1000, DeleteRetention: time.Second})
	requireRevisit(2000, "the tombstone's horizon")
	outdated, _, err := s.GetKey(keys.Revisit(p.id))
	require.NoError(t, err)

	put(t, p, "d", "1")
	compact(t, p, CompactOptions{Now: 2000})
	requireRevisit(0, "no tombstone is left")

	require.NoError(t, p.TrimTo(3))
	requireRevisit(1, "a row is below the log start offset")
	compact(t, p, CompactOptions{Now: 3000})
	requireRevisit(0, "the row is gone")

	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Revisit(p.id), outdated, pebble.Sync))
	requireRevisit(1, "an earlier version has compacted")
	require.NoError(t, s.Close())
}
