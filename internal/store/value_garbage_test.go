package store

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/test/testenv"
)

// batchesPerFile is the number of batches in each file that writeValueFiles writes.
const batchesPerFile = 4

// writeValueFiles appends n small value log files to a partition of a store with ApartBytes.
func writeValueFiles(t *testing.T, p *Partition, n int) {
	t.Helper()
	value := strings.Repeat("x", int(p.store.Values().FileBytes()/db.SmallestValueFile/2))
	for range n {
		all := make([]*storetype.Append, batchesPerFile)
		for i := range all {
			all[i] = sealed(t, -1, -1, -1, 1, value)
			all[i].Partition = p
		}
		require.NoError(t, p.store.Append(all, storetype.AppendHooks{}))
		_, err := p.store.Values().Seal()
		require.NoError(t, err)
	}
}

// examinedBy returns the number of value log files that a ReclaimDue and a Reclaim examine.
func examinedBy(t *testing.T, s *Store) int {
	t.Helper()
	require.NoError(t, s.ReclaimDue(t.Context()))
	require.NoError(t, s.Reclaim(t.Context()))
	return int(db.Inspect(s.DB).ValueFilesExamined.Swap(0))
}

func TestReclaimCostsWhatItRemoves(t *testing.T) {
	for _, files := range []int{12, testenv.Size(100, 5000)} {
		var f faults
		o := db.Options{FS: f.wrap(db.NewMemFS()), ApartBytes: 1}
		s, p := openPartition(t, o)
		writeValueFiles(t, p, files)
		require.Zero(t, examinedBy(t, s))
		require.NoError(t, p.TrimTo(10*batchesPerFile+1))
		require.NoError(t, s.Close())

		s, _ = openPartition(t, o)
		var syncs atomic.Int64
		f.set(func(op errorfs.Op) error {
			if isWAL(op) && isSync(op) {
				syncs.Add(1)
			}
			return nil
		})
		require.Equal(t, 10, examinedBy(t, s), "%d files", files)
		require.EqualValues(t, 1, db.Inspect(s.DB).ValueLookups.Load())
		require.Less(t, syncs.Load(), int64(5), "the files share an fsync; a flush may add its own")
		require.Len(t, valueFilesOf(t, o.FS), files-10)
		require.NoError(t, s.Close())

		for range 2 { // the second Open follows a process that wrote nothing
			s, _ = openPartition(t, o)
			require.Zero(t, examinedBy(t, s))
			require.NoError(t, s.Close())
		}
		// The next file becomes mostly garbage only together with the batch of the first trim.
		s, p = openPartition(t, o)
		require.NoError(t, p.TrimTo(10*batchesPerFile+2))
		require.Equal(t, 1, examinedBy(t, s))
		require.Len(t, valueFilesOf(t, o.FS), files-11)
		require.NoError(t, p.valid())
		require.NoError(t, s.Close())
	}
}

func TestReclaimDoesNotMoveBatchesAppendedAfterDrop(t *testing.T) {
	s, dropped := openPartition(t, db.Options{FS: db.NewMemFS(), ApartBytes: 1})
	value := strings.Repeat("x", int(s.Values().FileBytes()/db.SmallestValueFile))
	write := func(p *Partition, batches int) {
		for range batches {
			a := sealed(t, -1, -1, -1, 1, value)
			a.Partition = p
			require.NoError(t, s.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		}
	}
	write(dropped, 10)
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(dropped) }))
	next, err := s.Partition(2)
	require.NoError(t, err)
	write(next, 4)
	require.NoError(t, s.Reclaim(t.Context()))
	require.Equal(t, next.SizeBytes(), s.Values().Files.Total())
	require.NoError(t, s.Close())
}

// TestReclaimFindsUncountedGarbage removes the newest files' batches in a process whose counts are
// lost.
func TestReclaimFindsUncountedGarbage(t *testing.T) {
	const files = db.UnknownFilesPerPass + 10
	disk := faultdisk.NewMem()
	s, p := openPartition(t, db.Options{FS: disk, ApartBytes: 1})
	writeValueFiles(t, p, files)
	dropped, err := s.Partition(2)
	require.NoError(t, err)
	writeValueFiles(t, dropped, 3)
	require.NoError(t, s.Close())
	for name, remove := range map[string]func(disk *faultdisk.Mem) db.FS{
		"crash": func(disk *faultdisk.Mem) db.FS {
			s := openMem(t, disk)
			require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(s.Unreadable(2)) }))
			return disk.CrashClone(vfs.CrashCloneCfg{})
		},
		"earlier version": func(disk *faultdisk.Mem) db.FS {
			db, err := pebble.Open("log", &pebble.Options{FS: disk, Logger: db.PebbleOptions(s.DB).Logger})
			require.NoError(t, err)
			require.NoError(t, db.DeleteRange(keys.Partition(keys.KindData, 2), keys.PartitionEnd(keys.KindData, 2), pebble.Sync))
			require.NoError(t, db.Close())
			return disk
		},
	} {
		o := db.Options{FS: remove(disk.CrashClone(vfs.CrashCloneCfg{})), ApartBytes: 1}
		s, _ := openPartition(t, o)
		require.NoError(t, s.ReclaimDue(t.Context()))
		require.EqualValues(t, db.UnknownFilesPerPass, db.Inspect(s.DB).ValueFilesExamined.Swap(0), name)
		if name == "crash" { // the search continues after a restart
			require.NoError(t, s.Close())
			s, _ = openPartition(t, o)
		}
		require.Equal(t, 13, examinedBy(t, s), name)
		require.Len(t, valueFilesOf(t, o.FS), files, name)
		require.Zero(t, examinedBy(t, s), name)
		require.NoError(t, s.Close())
	}
}

func TestReclaimExaminesPinnedFilesOnce(t *testing.T) {
	fsys := db.NewMemFS()
	s, p := openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	r := newReplica(t, s, 16)
	r.create(7, 8)
	for i := range 4 {
		r.mustAppend(base.PartitionID(7+i/3), "logged")
		writeValueFiles(t, p, 1)
	}
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(8, r.last)) })
	require.NoError(t, p.TrimTo(p.HighWatermark()))
	garbage := s.GarbageBytes()
	require.Equal(t, 4, examinedBy(t, s))
	for range 2 {
		s.RequestValueScan()
		require.Zero(t, examinedBy(t, s))
		require.Equal(t, garbage, s.GarbageBytes())
		held, _, err := s.HeldByLog(16)
		require.NoError(t, err)
		require.InDelta(t, garbage*3/4, held, 100)
	}
	require.NoError(t, s.RemoveLogTo(16, 1, 3))
	require.Equal(t, 2, examinedBy(t, s))
	require.NoError(t, s.RemoveLogTo(16, 1, r.last))
	require.Equal(t, 2, examinedBy(t, s))
	require.Empty(t, valueFilesOf(t, fsys))
	require.Zero(t, s.GarbageBytes())
	require.NoError(t, r.partition(7).valid())
	require.NoError(t, s.Close())
}

func TestGarbageWrittenAndDeletedInOneCommit(t *testing.T) {
	s, p := openPartition(t, db.Options{ApartBytes: 1})
	require.NoError(t, s.WriteDirectly(true, func(b *kv.Batch) error {
		require.NoError(t, s.SetData(b, p.id, 0, sealed(t, -1, -1, -1, 1, "v").Batch, true))
		return s.removeKeys(b, p.id, true)
	}))
	require.NoError(t, s.validGarbage())
	require.NoError(t, s.Close())
}

func TestGarbageOfOverwrittenBatches(t *testing.T) {
	s, p := openPartition(t, db.Options{ApartBytes: 1})
	appendTo(t, p, keyed(t, nobody, 1, keyValue{"a", "1", 0}, keyValue{"b", "1", 0}))
	appendTo(t, p, keyed(t, nobody, 2, keyValue{"a", "2", 0}))
	require.EqualValues(t, 1, compact(t, p, CompactOptions{}).BatchesRewritten)
	require.NoError(t, s.validGarbage(), "compaction")

	saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Entries: logEntries(1, 3, 7, "old")})
	saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Entries: logEntries(2, 1, 7, "new")})
	require.NoError(t, s.validGarbage(), "replaced Raft log entries")

	require.Error(t, s.SaveLog([]LogUpdate{
		{Shard: 16, Replica: 1, Entries: logEntries(3, 1, 7, "valid")},
		{Shard: 17, Replica: 1, Entries: logEntries(9, 1, 8, "after a gap")},
	}))
	require.NoError(t, s.validGarbage(), "rejected Raft log entries")
	require.NoError(t, s.Close())
}
