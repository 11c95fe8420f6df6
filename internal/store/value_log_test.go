package store

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
)

// valueFilesOf lists the files of the value log.
func valueFilesOf(t *testing.T, fsys db.FS) []string {
	t.Helper()
	names, err := fsys.List(fsys.PathJoin("log", vlog.Dir))
	require.NoError(t, err)
	slices.Sort(names)
	return names
}

// TestLargeBatchesAreWrittenOnce checks that, by default, a large commit writes its batches only to
// the value log, and a small commit goes entirely to Pebble.
func TestLargeBatchesAreWrittenOnce(t *testing.T) {
	fsys := db.NewMemFS()
	s, p := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1})
	small, large := strings.Repeat("s", db.MinValueLogBytes), strings.Repeat("l", minValueLogCommit)
	format := func() byte {
		v, ok, err := s.Get(db.FormatKey)
		require.NoError(t, err)
		require.True(t, ok)
		return v[0]
	}
	appendTo(t, p, sealed(t, -1, -1, -1, 1, small))
	require.EqualValues(t, db.FormatVersion, format(), "older versions can read it")
	require.Zero(t, countKeys(t, s, keys.KindValue))

	before := s.Metrics()
	const n = 10
	for range n {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, large))
	}
	require.EqualValues(t, db.FormatValues, format())
	require.Equal(t, n, countKeys(t, s, keys.KindValue))
	m := s.Metrics()
	require.Less(t, m.WALBytes-before.WALBytes, uint64(len(large)))
	require.Less(t, m.FlushedBytes-before.FlushedBytes, uint64((n+1)*len(large)))
	require.Greater(t, m.DiskBytes, uint64(n*len(large)))

	want := append([]string{small}, slices.Repeat([]string{large}, n)...)
	require.Equal(t, want, values(t, p, 0))
	require.NoError(t, s.Close())
	s, p = openPartition(t, db.Options{FS: fsys})
	require.Equal(t, want, values(t, p, 0))
	require.NoError(t, s.Close())
}

// TestStreamLowersValueLogThreshold checks that medium commits use the value log only shortly after a
// large one, and that each batch survives a power loss once it is acknowledged.
func TestStreamLowersValueLogThreshold(t *testing.T) {
	disk := faultdisk.NewMem()
	s, p := openPartition(t, db.Options{FS: disk})
	var acked acks
	for _, step := range []struct{ commits, size, inValueLog int }{
		{1, minStreamCommit, 0},
		{1, minValueLogCommit, 1},
		{1, db.MinValueLogBytes, 1},
		{streamCommits - 1, minStreamCommit, streamCommits},
		{probeCommits, minValueLogCommit, streamCommits},
		{1, minStreamCommit, streamCommits},
		{1, minValueLogCommit, streamCommits + 1},
		{streamCommits, minValueLogCommit, 2*streamCommits + 1},
		{1, 2 * minValueLogCommit, 2*streamCommits + 2},
		{1, minStreamCommit, 2*streamCommits + 3},
	} {
		v := strings.Repeat("x", step.size)
		for range step.commits {
			acked.add(p.id, appendTo(t, p, sealed(t, -1, -1, -1, 1, v)), v)
		}
		require.Equal(t, step.inValueLog, countKeys(t, s, keys.KindValue), "%+v", step)
		crashed, _ := openPartition(t, db.Options{FS: disk.CrashClone(vfs.CrashCloneCfg{})})
		acked.require(t, crashed)
		require.NoError(t, crashed.Close())
	}
	require.NoError(t, s.Close())
}

// fillValues appends to two partitions in turn, so that their batches share files.
func fillValues(t *testing.T, a, b *Partition) {
	t.Helper()
	for i := range 200 {
		appendTo(t, a, sealed(t, -1, -1, -1, 1, fmt.Sprint("a", i, strings.Repeat("x", 4<<10))))
		if i%8 == 0 {
			appendTo(t, b, sealed(t, -1, -1, -1, 1, fmt.Sprint("b", i, strings.Repeat("y", 4<<10))))
		}
	}
}

// TestReclaimMovesLiveBatches trims the partition that occupies most of every file. The other
// partition's batches are moved, and the files are removed.
func TestReclaimMovesLiveBatches(t *testing.T) {
	fsys := db.NewMemFS()
	s, a := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	fillValues(t, a, b)
	files := valueFilesOf(t, fsys)
	require.Greater(t, len(files), 3)
	want := values(t, b, 0)

	require.NoError(t, s.Reclaim(t.Context()))
	require.Equal(t, files, valueFilesOf(t, fsys), "nothing was removed yet")
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, s.Close())
	s, _ = openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1}) // b is not opened
	require.NoError(t, s.Reclaim(t.Context()))
	require.Empty(t, valueFilesOf(t, fsys))
	require.Zero(t, countKeys(t, s, keys.KindValue))
	b, err = s.Partition(2)
	require.NoError(t, err)
	require.Equal(t, want, values(t, b, 0))

	appendTo(t, b, sealed(t, -1, -1, -1, 1, "after"))
	require.Len(t, valueFilesOf(t, fsys), 1)
	require.NotContains(t, files, valueFilesOf(t, fsys)[0], "a number is not used again")
	require.NoError(t, s.Close())
}

// TestValueFilesPinnedByReaders checks that a shard View's data stays readable until the View is
// closed.
func TestValueFilesPinnedByReaders(t *testing.T) {
	fsys := db.NewMemFS()
	s, err := Open(db.Options{Dir: "log", FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	require.NoError(t, err)
	r := newReplica(t, s, 16)
	r.create(7)
	for i := range 100 {
		r.mustAppend(7, fmt.Sprint(i, strings.Repeat("x", 8<<10)))
	}
	v, err := s.View(16)
	require.NoError(t, err)
	files := valueFilesOf(t, fsys)
	require.NoError(t, s.RemoveReplica(16, 1))
	require.NoError(t, s.RemoveShard(16))
	require.NoError(t, s.Reclaim(t.Context()))
	require.Equal(t, files, valueFilesOf(t, fsys))
	var stream strings.Builder
	require.NoError(t, v.ExportShard(&stream, nil, nil))
	require.Greater(t, stream.Len(), 100*8<<10)
	require.NoError(t, v.Close())
	require.Empty(t, valueFilesOf(t, fsys))
	require.NoError(t, s.Close())
}

// TestValueFileOrphanedByCrash crashes between the fsyncs of the value log and the write-ahead log,
// which leaves an unreferenced file.
func TestValueFileOrphanedByCrash(t *testing.T) {
	disk := faultdisk.NewMem()
	var f faults
	s, p := openPartition(t, db.Options{FS: f.wrap(disk), ApartBytes: 1})
	require.NoError(t, s.RaiseFormat(db.FormatValues))
	var crashed *faultdisk.Mem
	var once sync.Once
	f.set(func(op errorfs.Op) error {
		if isWAL(op) && isSync(op) {
			once.Do(func() { crashed = disk.CrashClone(vfs.CrashCloneCfg{}) })
		}
		return nil
	})
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "a"))
	require.NoError(t, s.Close())
	require.Len(t, valueFilesOf(t, crashed), 1)
	s, p = openPartition(t, db.Options{FS: crashed})
	require.Equal(t, base.Offset(0), p.HighWatermark())
	require.Empty(t, valueFilesOf(t, crashed))
	require.NoError(t, s.Close())
}

// TestReclaimAfterRaftLogTruncation checks that a batch still in the Raft log pins its file,
// including the garbage, until the log is truncated.
func TestReclaimAfterRaftLogTruncation(t *testing.T) {
	fsys := db.NewMemFS()
	s, a := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	r := newReplica(t, s, 16)
	r.create(7)
	var want []string
	for i := range 10 {
		want = append(want, fmt.Sprint("v", i))
		r.mustAppend(7, want[i])
		for range 40 {
			appendTo(t, a, sealed(t, -1, -1, -1, 1, strings.Repeat("x", 4<<10)))
		}
	}
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, s.Reclaim(t.Context()))
	require.NotEmpty(t, valueFilesOf(t, fsys))
	require.NoError(t, s.RemoveLogTo(16, 1, r.last))
	require.NoError(t, s.ReclaimDue(t.Context()))
	require.Empty(t, valueFilesOf(t, fsys))
	require.Equal(t, want, values(t, r.partition(7), 0))
	require.NoError(t, s.Close())
}

// TestReclaimDoesNotLoadDroppedPartition checks that Raft log payloads of a dropped partition do
// not load that partition into memory again.
func TestReclaimDoesNotLoadDroppedPartition(t *testing.T) {
	s, _ := openPartition(t, db.Options{ApartBytes: 1})
	r := newReplica(t, s, 16)
	r.create(7)
	r.mustAppend(7, "value")
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
	require.NoError(t, s.Reclaim(t.Context()))
	require.NotContains(t, s.partitions, base.PartitionID(7))
	require.True(t, hasPosition(t, s, 7, 2))
	require.NoError(t, s.Close())
}

// TestReclaimLeavesNoSmallFiles checks that small files do not accumulate in a low-traffic Log,
// although each Reclaim seals the last file.
func TestReclaimLeavesNoSmallFiles(t *testing.T) {
	fsys := db.NewMemFS()
	s, p := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1})
	var want []string
	for i := range 10 {
		want = append(want, fmt.Sprint(i, strings.Repeat("x", minValueLogCommit)))
		appendTo(t, p, sealed(t, -1, -1, -1, 1, want[i]))
		require.Len(t, valueFilesOf(t, fsys), 1)
		s.RequestValueScan()
		require.NoError(t, s.Reclaim(t.Context()))
	}
	require.Equal(t, want, values(t, p, 0))
	require.NoError(t, s.Close())
}
