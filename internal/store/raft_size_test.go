package store

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

func TestShardBytes(t *testing.T) {
	fs := db.NewMemFS()
	s, err := Open(db.Options{Dir: "log", FS: fs})
	require.NoError(t, err)
	r := newReplica(t, s, 7)
	r.create(1, 2, 3)
	r.mustAppend(1, "a")
	r.mustAppend(2, "b")
	one, err := s.Replicated(1)
	require.NoError(t, err)
	batch := one.SizeBytes()
	require.NoError(t, s.Close())

	s = openMem(t, fs)
	requireBatches := func(s *Store, n int64) {
		t.Helper()
		got, err := s.ShardBytes(7)
		require.NoError(t, err)
		require.Equal(t, n*batch, got)
	}
	key := keys.Partition(keys.KindState, 2)
	state, _, err := s.GetKey(key)
	require.NoError(t, err)
	require.NoError(t, kv.PebbleDB(s.KV()).Set(key, []byte{0xff}, pebble.NoSync))
	_, err = s.ShardBytes(7)
	require.ErrorIs(t, err, storetype.ErrCorrupt)
	require.NoError(t, kv.PebbleDB(s.KV()).Set(key, state, pebble.NoSync))
	requireBatches(s, 2)
	require.Empty(t, s.partitions, "no partition was opened")

	require.NoError(t, kv.PebbleDB(s.KV()).Set(key, []byte{0xff}, pebble.NoSync))
	requireBatches(s, 2) // the state is read once
	require.NoError(t, kv.PebbleDB(s.KV()).Set(key, state, pebble.NoSync))
	newReplica(t, s, 7).mustAppend(1, "c")
	requireBatches(s, 3)

	other := openMem(t, db.NewMemFS())
	requireBatches(other, 0)
	_, err = importShard(other, 7, bytes.NewReader(export(t, s, 7)), nil, nil)
	require.NoError(t, err)
	requireBatches(other, 3)
}
