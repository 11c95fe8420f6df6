package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// The stored offset survives a restart, but not a compaction by a version that does not update it.
func TestTombstonesFromAfterRestart(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	put(t, p, "a", "1", "a", "-", "b", "1", "b", "2")
	compact(t, p, CompactOptions{Now: 1000})
	s, p = reopen(t, s, p.id)
	require.Equal(t, base.Offset(0), p.TombstonesFrom())
	outdated, ok, err := s.GetKey(keys.Tombstones(p.id))
	require.NoError(t, err)
	require.True(t, ok)

	require.EqualValues(t, 1, compact(t, p, CompactOptions{Now: 2000}).Tombstones)
	s, p = reopen(t, s, p.id)
	require.Equal(t, base.Offset(2), p.TombstonesFrom())

	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Tombstones(p.id), outdated, pebble.Sync))
	s, p = reopen(t, s, p.id)
	require.Equal(t, base.Offset(4), p.TombstonesFrom())
	require.NoError(t, s.Close())
}
