package store

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// fillStore writes about 16 MiB, spread evenly over four partitions, so that each file holds data
// of all four.
func fillStore(t *testing.T, s *Store) []*Partition {
	t.Helper()
	var ps []*Partition
	for id := base.PartitionID(1); id <= 4; id++ {
		p, err := s.Partition(id)
		require.NoError(t, err)
		ps = append(ps, p)
	}
	value := make([]byte, 16<<10)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	for i := range 1024 {
		appendTo(t, ps[i%4], sealed(t, -1, -1, -1, int64(i), string(value)))
	}
	require.NoError(t, s.Flush())
	return ps
}

// awaitDisk waits until Pebble's files, excluding the write-ahead log, total less than limit bytes.
func awaitDisk(t *testing.T, s *Store, limit uint64) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		m := s.KV().Metrics()
		if now := m.DiskSpaceUsage() - m.WAL.PhysicalSize - m.WAL.ObsoletePhysicalSize; now < limit {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("%d bytes are still in files, want fewer than %d", now, limit)
		}
		<-tick.C
	}
}

func openSmall(t *testing.T) *Store {
	t.Helper()
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), MemTableBytes: 1 << 20, TailCacheBytes: 1 << 20})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func TestReclaimAfterTrim(t *testing.T) {
	s := openSmall(t)
	ps := fillStore(t, s)
	for _, p := range ps {
		require.NoError(t, p.TrimTo(p.HighWatermark()))
	}
	require.Greater(t, s.GarbageBytes(), int64(16<<20))
	require.NoError(t, s.Reclaim(t.Context()))
	require.Zero(t, s.GarbageBytes())
	awaitDisk(t, s, 1<<20)
}

// TestReclaimRewritesPartiallyUsedFiles drops three of four partitions, which leaves every file a
// quarter live.
func TestReclaimRewritesPartiallyUsedFiles(t *testing.T) {
	s := openSmall(t)
	ps := fillStore(t, s)
	before := values(t, ps[3], 0)
	require.NoError(t, s.Update(func(tx *Tx) error {
		for _, p := range ps[:3] {
			require.NoError(t, tx.DropPartition(p))
		}
		return nil
	}))
	require.NoError(t, s.Reclaim(t.Context()))
	awaitDisk(t, s, 9<<20) // up to half may remain garbage
	require.Equal(t, before, values(t, ps[3], 0))
}

func TestReclaimCanceled(t *testing.T) {
	s := openSmall(t)
	ps := fillStore(t, s)
	require.NoError(t, ps[0].TrimTo(ps[0].HighWatermark()))
	garbage := s.GarbageBytes()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.Reclaim(ctx), context.Canceled)
	require.Equal(t, garbage, s.GarbageBytes(), "unreclaimed garbage is still tracked")
	require.NoError(t, s.ReclaimDue(t.Context())) // a quarter of the data, so Reclaim is due
	require.Zero(t, s.GarbageBytes())
}

// TestReclaimRewritesKeysOnlyForEnoughGarbage checks that removing little from a store with many
// keys does not rewrite them.
func TestReclaimRewritesKeysOnlyForEnoughGarbage(t *testing.T) {
	s, p := openPartition(t, db.Options{MemTableBytes: 64 << 10})
	for range 20 {
		all := make([]*storetype.Append, 100)
		for i := range all {
			all[i] = sealed(t, -1, -1, -1, 1, string(testenv.Noise(150, i))) // small enough to stay in the sstables
			all[i].Partition = p
		}
		require.NoError(t, s.Append(all, storetype.AppendHooks{}))
	}
	require.NoError(t, s.Flush())
	require.NoError(t, p.TrimTo(10))
	garbage := s.GarbageBytes()
	require.NoError(t, s.Reclaim(t.Context()))
	require.Equal(t, garbage, s.GarbageBytes())
	for range 2 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, string(make([]byte, db.ReclaimDueBytes))))
	}
	require.NoError(t, p.TrimTo(p.HighWatermark()))
	require.NoError(t, s.Reclaim(t.Context()))
	require.Zero(t, s.GarbageBytes())
	require.NoError(t, s.Close())
}
