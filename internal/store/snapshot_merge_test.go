package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/testenv"
)

// A repeated install relies on the state records of the first, so a change that has waited for the
// first, such as a move out of the value log, must not overwrite them.
func TestChangeAfterFailedInstall(t *testing.T) {
	t.Parallel()
	r, lagging := laggingTable(t)
	s := openMem(t, lagging.CrashClone(vfs.CrashCloneCfg{}))
	p := newReplica(t, s, 16).partition(7)
	applied, err := newTransfer(t, r.s, s, 4<<10).stage()
	require.NoError(t, err)
	table := s.fs.PathJoin(s.stagedDir(16, applied), layerTableName(0, 0))
	require.NoError(t, s.fs.Rename(table, table+".away"))
	require.Error(t, s.InstallShard(16, applied))
	changed := p.change(func(*kv.Batch, *layout.PartitionState) error { return nil }, nil)

	require.NoError(t, s.fs.Rename(table+".away", table))
	require.NoError(t, s.InstallShard(16, applied))
	requireSameShard(t, r.s, s, false)
	require.ErrorIs(t, changed, storetype.ErrShardImporting)
}

// Corruption that only the install finds marks the replica, and the next transfer replaces all of it.
func TestInstallOverCorruptIndex(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id                   base.PartitionID
		at                   base.Offset
		unopened, unreadable bool // before and after the install
	}{
		"below the new log start offset": {id: 7, at: 3},
		"applied during the transfer":    {id: 7, at: 10},
		"unopened partition":             {id: 7, at: 11, unopened: true},
		"last batch":                     {id: 8, at: 1, unreadable: true},
		"last batch, unopened":           {id: 8, at: 1, unopened: true, unreadable: true},
	} {
		t.Run(name, func(t *testing.T) {
			r, lagging := newReplica(t, openMem(t, db.NewMemFS()), 16), newReplica(t, openMem(t, db.NewMemFS()), 16)
			for _, r := range []*replica{r, lagging} {
				r.create(7, 8)
				r.fill(8, 0, 2)
				r.fill(7, 0, 10)
			}
			r.fill(7, 10, 15)
			r.trim(7, 6)
			x := newTransfer(t, r.s, lagging.s, 1<<30)
			applied, err := x.stage()
			require.NoError(t, err)
			lagging.fill(7, 10, 12)
			if c.unopened {
				x.to.Forget(lagging.partition(c.id))
			}
			require.NoError(t, kv.PebbleDB(x.to.KV()).Set(keys.Entry(keys.KindIndex, c.id, c.at), []byte{0xff}, pebble.Sync))
			require.NoError(t, x.to.InstallShard(16, applied))
			damaged, err := x.to.DamagedShards()
			require.NoError(t, err)
			require.ErrorIs(t, damaged[16], storetype.ErrCorrupt)
			if p, err := x.to.Replicated(c.id); c.unreadable {
				require.ErrorIs(t, err, storetype.ErrCorrupt)
			} else {
				require.NoError(t, err)
				require.Equal(t, base.Offset(15), p.HighWatermark())
			}

			r.fill(7, 15, 16)
			x.complete(t, false)
		})
	}
}

// flipByte corrupts a file at an offset, which counts from the end if it is negative.
func flipByte(t *testing.T, fs vfs.FS, name string, at int) {
	t.Helper()
	f, err := fs.Open(name)
	require.NoError(t, err)
	b, err := io.ReadAll(f)
	require.NoError(t, errors.Join(err, f.Close(), fs.Remove(name)))
	b[(at+len(b))%len(b)] ^= 0x55
	f, err = fs.Create(name, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = f.Write(b)
	require.NoError(t, errors.Join(err, f.Sync(), f.Close()))
}

// A node stops in the middle of an install, because an sstable of the old index is corrupt.
func TestSalvageMarksReplicaWithInterruptedInstall(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 10)
	disk := faultdisk.NewMem()
	// A compaction would replace the sstables that the test is going to damage.
	to, err := Open(db.Options{Dir: "log", FS: withWindowsRules(disk), HoldCompactions: func() bool { return true }})
	require.NoError(t, err)
	defer func() { require.NoError(t, to.Close()) }()
	x := newTransfer(t, r.s, to, 1<<30)
	x.complete(t, false)
	r.fill(7, 10, 12)
	_, err = x.stage()
	require.NoError(t, err)
	saveLog(t, x.to, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: r.last, SnapshotInstalled: true, Sync: true})
	sh, err := x.to.shard(16)
	require.NoError(t, errors.Join(err, x.to.Flush()))
	levels, err := x.to.KV().SSTables()
	require.NoError(t, err)
	i := &importer{s: x.to, sh: sh, applied: r.last}
	i.staged, i.dir, err = x.to.staged(16, r.last)
	require.NoError(t, err)
	i.kept = map[base.PartitionID]*mergedPartition{7: &i.staged.merged[0]}
	require.NoError(t, i.clear(r.last, nil))
	disk = disk.CrashClone(vfs.CrashCloneCfg{})
	for _, table := range slices.Concat(levels...) {
		if name := table.BackingSSTNum.String() + ".sst"; table.Smallest.UserKey[0] == keys.KindIndex {
			flipByte(t, disk, "log/"+name, 10) // in the only data block
			require.NoError(t, integrity.NewRecord(disk, "log").Add(name))
		}
	}

	s := openSalvaging(t, db.Options{Dir: "log", FS: disk, Clustered: true})
	require.ErrorIs(t, s.CheckReplica(16, 1), ErrReplicaLost)
	require.ErrorIs(t, s.InstallShard(16, r.last), ErrReplicaLost)
	require.NoError(t, errors.Join(s.RemoveReplica(16, 1), s.RemoveShard(16)))
	x = newTransfer(t, r.s, s, 1<<30)
	x.complete(t, false)
	requireSameShard(t, r.s, s, false)
	require.NoError(t, s.Close())
}

// The install deletes a corrupt entry that it could not count. The partition's size stays wrong, and no
// read would find that out after a restart.
func TestInstallMarksCorruptReplicaDurably(t *testing.T) {
	t.Parallel()
	disk := faultdisk.NewMem()
	r, lagging := newReplica(t, openMem(t, db.NewMemFS()), 16), newReplica(t, openMem(t, disk), 16)
	for _, r := range []*replica{r, lagging} {
		r.create(7)
		r.fill(7, 0, 10)
	}
	r.fill(7, 10, 15)
	applied, err := newTransfer(t, r.s, lagging.s, 1<<30).stage()
	require.NoError(t, err)
	lagging.fill(7, 10, 12)
	require.NoError(t, kv.PebbleDB(lagging.s.KV()).Set(keys.Entry(keys.KindIndex, 7, 10), []byte{0xff}, pebble.Sync))
	require.NoError(t, lagging.s.InstallShard(16, applied))
	restart := func() (*Store, error) {
		disk = disk.CrashClone(vfs.CrashCloneCfg{})
		s := openMem(t, disk)
		_, err := s.AppliedIndex(16)
		require.NoError(t, err)
		damaged, err := s.DamagedShards()
		require.NoError(t, err)
		return s, damaged[16]
	}
	s, err := restart()
	require.NotEqual(t, r.partition(7).SizeBytes(), newReplica(t, s, 16).partition(7).SizeBytes())
	require.ErrorIs(t, err, storetype.ErrCorrupt)

	require.NoError(t, errors.Join(s.RemoveReplica(16, 1), s.RemoveShard(16), s.SetBootstrap(16, 2, []byte("b"))))
	_, err = restart()
	require.NoError(t, err)
}

// laggingTable returns a shard with a table and a plain partition, and a replica that lacks its latest
// appends, trim and partition.
func laggingTable(t *testing.T) (*replica, *faultdisk.Mem) {
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 6)
	r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, keyValue{"key0004", "aborted later", 0}))
	disk := faultdisk.NewMem()
	newTransfer(t, r.s, openMem(t, disk), 1<<30).complete(t, false)
	r.end(7, 1, 0, aborts)
	r.fill(7, 4, 9)
	r.trim(7, 2)
	r.create(8)
	r.fill(8, 0, 3)
	require.NoError(t, r.s.Flush())
	return r, disk
}

// After a disk failure and a crash at any write of a transfer or its install, the replica catches up.
func TestTransferSurvivesCrashAtEveryWrite(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	r, lagging := laggingTable(t)
	rnd := rand.New(rand.NewPCG(testenv.Seed(), 5))
	seen := map[string]bool{}
	for n, done := 0, false; !done; n += 1 + rnd.IntN(testenv.Size(24, 1)) {
		disk := lagging.CrashClone(vfs.CrashCloneCfg{})
		var f faults
		s, err := Open(db.Options{Dir: "log", FS: f.wrap(disk), MemTableBytes: smallMemTable})
		require.NoError(t, err)
		x := newTransfer(t, r.s, s, 4<<10)
		var writes atomic.Int64
		f.set(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFilePreallocate && writes.Add(1) > int64(n) {
				return syscall.EIO
			}
			return nil
		})
		within(t, "transferring", func() {
			if _, err = x.stage(); err == nil {
				err = s.SaveLog([]LogUpdate{{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: r.last, SnapshotInstalled: true, Sync: true}})
			}
			if err == nil {
				err = s.InstallShard(16, r.last)
			}
			done = err == nil && writes.Load() <= int64(n)
			_ = s.Close()
		})
		x.to = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd}))
		_, accepted, _, err := x.to.LogSnapshot(16, 1)
		require.NoError(t, err)
		applied := newReplica(t, x.to, 16).applied()
		seen[fmt.Sprint(accepted > 0, applied > 0, applied == r.last)] = true
		if accepted == 0 {
			x.complete(t, false)
			continue
		}
		require.NoError(t, x.to.InstallShard(16, r.last), "after %d writes", n)
		requireSameShard(t, r.s, x.to, false)
		require.Empty(t, stagedNames(t, x.to))
	}
	require.True(t, seen["false true false"] && seen["true false false"] && seen["true true true"], "%v", seen)
}

// Raft may accept a second snapshot before the first is installed, and then asks only for the second.
func TestInstallCompletesInterruptedInstallFirst(t *testing.T) {
	t.Parallel()
	r, lagging := laggingTable(t)
	var f faults
	disk := lagging.CrashClone(vfs.CrashCloneCfg{})
	s := openMem(t, disk)
	first, _, err := s.StageShard(16, bytes.NewReader(export(t, r.s, 16)), nil, nil)
	require.NoError(t, err)
	r.fill(7, 0, 2)
	x := newTransfer(t, r.s, s, 4<<10)
	second, err := x.stage()
	require.NoError(t, err)
	saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: second, SnapshotInstalled: true, Sync: true})
	_, err = x.stage()
	require.ErrorIs(t, err, ErrShardStaging)

	disk = disk.CrashClone(vfs.CrashCloneCfg{})
	s, err = Open(db.Options{Dir: "log", FS: f.wrap(disk)})
	require.NoError(t, err)
	f.set(func(op errorfs.Op) error {
		if strings.Contains(op.Path, db.StagedRoot) && strings.HasSuffix(op.Path, ".sst") {
			return syscall.EIO
		}
		return nil
	})
	require.ErrorIs(t, s.InstallShard(16, first), storetype.ErrFailed)
	_ = s.Close()
	s = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	require.Zero(t, newReplica(t, s, 16).applied())
	require.NoError(t, s.InstallShard(16, second))
	requireSameShard(t, r.s, s, false)
}
