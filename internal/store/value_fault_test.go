package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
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
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

func isValues(op errorfs.Op) bool { return strings.HasSuffix(op.Path, vlog.Suffix) }

// TestOpenDoesNotModifyNewerFormat checks that Open removes nothing from a directory of an unknown
// format, where it cannot determine what is live.
func TestOpenDoesNotModifyNewerFormat(t *testing.T) {
	fsys := db.NewMemFS()
	s, p := openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "v"))
	files := valueFilesOf(t, fsys)
	require.Len(t, files, 1)
	require.NoError(t, s.Update(func(tx *Tx) error {
		// Simulate a newer version that indexes the value log differently.
		from, to := []byte{keys.KindValue}, []byte{keys.KindValue + 1}
		return errors.Join(tx.b.DeleteRange(from, to), tx.Set(db.FormatKey, []byte{db.FormatNewest + 1}))
	}))
	require.NoError(t, s.Close())
	_, err := Open(db.Options{Dir: "log", FS: fsys})
	require.ErrorIs(t, err, storetype.ErrNewerFormat)
	require.Equal(t, files, valueFilesOf(t, fsys))
}

// TestCheckpointDuringValueFileRemoval removes a file, pinned only by an older reader, while a
// checkpoint links the files. The checkpoint does not reference that file.
func TestCheckpointDuringValueFileRemoval(t *testing.T) {
	var f faults
	fsys := f.wrap(db.NewMemFS())
	s, a := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	fillValues(t, a, b)
	want := values(t, b, 0)
	reader := s.Values().Files.Hold()
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, s.Reclaim(t.Context()))
	require.NotEmpty(t, valueFilesOf(t, fsys))
	appendTo(t, b, sealed(t, -1, -1, -1, 1, "last"))

	var once atomic.Bool
	f.set(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLink && isValues(op) && once.CompareAndSwap(false, true) {
			s.Values().Files.Release(reader)
		}
		return nil
	})
	require.NoError(t, s.Checkpoint("copy"))
	require.True(t, once.Load())
	require.NoError(t, s.Close())
	s, err = Open(db.Options{Dir: "copy", FS: fsys})
	require.NoError(t, err)
	b, err = s.Partition(2)
	require.NoError(t, err)
	require.Equal(t, append(want, "last"), values(t, b, 0))
	require.NoError(t, s.Close())
}

// TestReclaimCanceledRescansValueLog checks that an interrupted Reclaim does not count as a scan of
// the value log.
func TestReclaimCanceledRescansValueLog(t *testing.T) {
	fsys := db.NewMemFS()
	s, a := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	fillValues(t, a, b)
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, s.Close())

	s, _ = openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.Reclaim(ctx), context.Canceled)
	require.NotEmpty(t, valueFilesOf(t, fsys))
	require.NoError(t, s.ReclaimDue(t.Context()))
	require.Empty(t, valueFilesOf(t, fsys))
	require.NoError(t, s.Close())
}

// TestReclaimDoesNotMoveCorruptBatch checks that a misread batch does not replace the copy on disk,
// which may be intact.
func TestReclaimDoesNotMoveCorruptBatch(t *testing.T) {
	fsys := db.NewMemFS()
	s, a := openPartition(t, db.Options{FS: fsys, TailCacheBytes: 1, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	for range 3 {
		appendTo(t, a, sealed(t, -1, -1, -1, 1, strings.Repeat("x", 4<<10)))
	}
	appendTo(t, b, sealed(t, -1, -1, -1, 1, "value"))
	want := values(t, b, 0)
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	files := valueFilesOf(t, fsys)
	require.Len(t, files, 1)

	flip := func() {
		name := fsys.PathJoin("log", vlog.Dir, files[0])
		info, err := fsys.Stat(name)
		require.NoError(t, err)
		f, err := fsys.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		last := make([]byte, 1)
		_, err = f.ReadAt(last, info.Size()-1)
		require.NoError(t, err)
		last[0] ^= 1
		_, err = f.WriteAt(last, info.Size()-1)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	flip()
	require.NoError(t, s.Reclaim(t.Context()))
	flip()
	require.Equal(t, want, values(t, b, 0))
	require.Equal(t, files, valueFilesOf(t, fsys))
	require.NoError(t, s.Close())
}

// TestReclaimWithUnreadableSSTables checks that a batch whose reference is temporarily unreadable
// is treated as live.
func TestReclaimWithUnreadableSSTables(t *testing.T) {
	var f faults
	fsys := f.wrap(db.NewMemFS())
	s, b := openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	a, err := s.Partition(2)
	require.NoError(t, err)
	fillValues(t, a, b)
	want := values(t, b, 0)
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, s.Close())
	for n, met := 0, true; met; n++ {
		s, b := openPartition(t, db.Options{FS: fsys, ApartBytes: 1, CacheBytes: 1})
		var reads atomic.Int64
		f.set(func(op errorfs.Op) error {
			if strings.HasSuffix(op.Path, ".sst") && op.Kind.ReadOrWrite() == errorfs.OpIsRead && reads.Add(1) == int64(n+1) {
				return syscall.EIO
			}
			return nil
		})
		_, err = db.Inspect(s.DB).ReclaimValues(t.Context())
		met = reads.Load() > int64(n)
		f.set(func(errorfs.Op) error { return nil })
		require.Equal(t, want, values(t, b, 0), "the read of number %d failed, and Reclaim said %v", n, err)
		_ = s.Close()
	}
	require.Empty(t, valueFilesOf(t, fsys))
}

// TestCrashAtAnyWrite simulates a power loss before each write of a history that creates, moves and
// removes value log files and creates a checkpoint.
func TestCrashAtAnyWrite(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	type crash struct {
		disk *faultdisk.Mem
		op   string
		want []string // acknowledged
	}
	var mu sync.Mutex
	var crashes []crash
	var writes int
	var want []string // of partition 2
	disk := faultdisk.NewMem()
	var f faults
	s, a := openPartition(t, db.Options{FS: f.wrap(disk), TailCacheBytes: 1, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	r := rand.New(rand.NewPCG(1, 1))
	f.set(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFilePreallocate {
			mu.Lock()
			defer mu.Unlock()
			if writes++; writes%testenv.Size(11, 1) != 0 {
				return nil
			}
			clone := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * r.IntN(3), RNG: r})
			crashes = append(crashes, crash{clone, fmt.Sprint(op.Kind, " ", op.Path), slices.Clone(want)})
		}
		return nil
	})
	long := strings.Repeat("x", db.SmallValueFileBytes/5)
	for round := range 2 {
		for i := range 8 {
			appendTo(t, a, sealed(t, -1, -1, -1, 1, long))
			if i%3 == 0 {
				v := fmt.Sprint(round, i)
				appendTo(t, b, sealed(t, -1, -1, -1, 1, v))
				mu.Lock()
				want = append(want, v)
				mu.Unlock()
			}
		}
		require.NoError(t, a.TrimTo(a.HighWatermark()-1))
		require.NoError(t, s.Reclaim(t.Context()))
		require.NoError(t, s.Checkpoint(fmt.Sprint("copy", round)))
	}
	require.NoError(t, s.Close())
	f.set(func(errorfs.Op) error { return nil })
	for _, c := range crashes {
		dirs := []string{"log"}
		for round := range 2 {
			if _, err := c.disk.Stat(fmt.Sprint("copy", round)); err == nil {
				dirs = append(dirs, fmt.Sprint("copy", round))
			}
		}
		for i, dir := range dirs {
			s, err := Open(db.Options{Dir: dir, FS: c.disk, TailCacheBytes: 1, ApartBytes: 1})
			require.NoError(t, err, c.op)
			p, err := s.Partition(1)
			require.NoError(t, err)
			require.NoError(t, p.valid(), c.op)
			p, err = s.Partition(2)
			require.NoError(t, err)
			for range 2 {
				got := values(t, p, 0)
				if i == 0 {
					require.GreaterOrEqual(t, len(got), len(c.want), c.op)
					require.Equal(t, c.want, append([]string(nil), got[:len(c.want)]...), c.op)
				} else {
					require.Equal(t, want[:3*i], got, c.op)
				}
				appendTo(t, p, sealed(t, -1, -1, -1, 1, "after"))
				require.NoError(t, s.Reclaim(t.Context()))
				require.Equal(t, append(got, "after"), values(t, p, 0), c.op)
				if i > 0 {
					break
				}
			}
			require.NoError(t, s.Close())
		}
	}
}

// TestReclaimContinuesAfterCorruption checks that a partition that cannot be opened pins only the
// files that contain its batches.
func TestReclaimContinuesAfterCorruption(t *testing.T) {
	fsys := db.NewMemFS()
	s, a := openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	b, err := s.Partition(2)
	require.NoError(t, err)
	appendTo(t, b, sealed(t, -1, -1, -1, 1, "b"))
	for range 4 {
		appendTo(t, a, sealed(t, -1, -1, -1, 1, strings.Repeat("x", db.SmallValueFileBytes/2)))
	}
	require.NoError(t, a.TrimTo(a.HighWatermark()))
	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Partition(keys.KindState, 2), []byte("damage"), pebble.Sync))
	files := valueFilesOf(t, fsys)
	require.Greater(t, len(files), 2)
	require.NoError(t, s.Close())
	s, _ = openPartition(t, db.Options{FS: fsys, ApartBytes: 1})
	require.NoError(t, s.Reclaim(t.Context()))
	require.Equal(t, files[:1], valueFilesOf(t, fsys))
	require.NoError(t, s.Close())
}

func TestReclaimSkipsBatchThatWasTieredMeanwhile(t *testing.T) {
	s, p := openPartition(t, db.Options{FS: db.NewMemFS(), TailCacheBytes: 1, ApartBytes: 1})
	defer func() { require.NoError(t, s.Close()) }()
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "tiered"))
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "local"))
	stored := func(at base.Offset) []byte {
		v, _, err := s.GetKey(keys.Entry(keys.KindData, p.id, at))
		require.NoError(t, err)
		return v
	}
	var live []db.LiveValue
	for at := range base.Offset(2) {
		ref, ok := vlog.DecodeRef(stored(at))
		require.True(t, ok)
		live = append(live, db.LiveValue{Partition: p.id, At: at, Ref: ref})
	}
	remote := (&layout.RemoteRef{Segment: Segment{End: 1, Size: 100}, Size: 100}).Encode()
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.b.Set(keys.Entry(keys.KindData, p.id, 0), remote) }))

	all, err := owner{s}.MoveValues(t.Context(), live)
	require.NoError(t, err, "the move must not need the bucket")
	require.True(t, all)
	require.Equal(t, remote, stored(0))
	require.Contains(t, string(stored(1)), "local")
}
