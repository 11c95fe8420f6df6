package store

import (
	"bytes"
	"fmt"
	iofs "io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

// manyTopics creates a closed store with settings and partitions 1 to n, in all kinds of files. It
// returns the files and each partition's values.
func manyTopics(t *testing.T, n int) (files, map[base.PartitionID][]string) {
	t.Helper()
	fs := db.NewMemFS()
	o := db.Options{Dir: "log", FS: fs, Clock: new(fakeclock.Stopped), ApartBytes: 2000}
	want := map[base.PartitionID][]string{}
	for range 3 {
		s, err := Open(o)
		require.NoError(t, err)
		for id := base.PartitionID(1); id <= base.PartitionID(n); id++ {
			p, err := s.Partition(id)
			require.NoError(t, err)
			for _, size := range []int{10, 300, 2500} {
				v := fmt.Sprint(id, "-", len(want[id]), string(bytes.Repeat([]byte{'a' + byte(id)}, size)))
				appendTo(t, p, sealed(t, -1, -1, -1, 1, v))
				want[id] = append(want[id], v)
			}
			require.NoError(t, s.Update(func(tx *Tx) error { return tx.Set(fmt.Sprint("topic ", id), []byte{byte(id)}) }))
		}
		require.NoError(t, s.Close())
	}
	return readFiles(t, fs, "log"), want
}

// TestCorruptionIsContained flips bits in the files of a closed store. At most one partition is
// affected, and the store reports which; the others stay intact and writable. After that partition
// is removed, the corrupt file is gone with the next Open at the latest.
func TestCorruptionIsContained(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	partitions := testenv.Size(2, 4)
	whole, want := manyTopics(t, partitions)
	kinds := map[string]int{}
	for name := range whole {
		if ext := path.Ext(name); diskfs.IsTable(name) || ext == vlog.Suffix {
			kinds[ext]++
			t.Run(path.Base(name), func(t *testing.T) {
				t.Parallel()
				r := rand.New(rand.NewPCG(3, uint64(len(name))))
				for range testenv.Size(1, 4) {
					at := r.IntN(len(whole[name]))
					changed := maps.Clone(whole)
					changed[name] = bytes.Clone(whole[name])
					changed[name][at] ^= 1 << r.IntN(8)
					t.Logf("at %d of %d", at, len(whole[name]))
					testCorruptionContained(t, changed.mem(t), name, want)
				}
			})
		}
	}
	require.Greater(t, kinds[".sst"], partitions)
	require.Positive(t, kinds[".blob"])
	require.Positive(t, kinds[vlog.Suffix])
}

func testCorruptionContained(t *testing.T, fs db.FS, damaged string, want map[base.PartitionID][]string) {
	o := db.Options{Dir: "log", FS: fs, Clock: new(fakeclock.Stopped), HoldCompactions: func() bool { return true }}
	s := openSalvaging(t, o)
	if s.Settle() != nil { // Pebble has met the damage while it loaded its statistics
		require.ErrorIs(t, s.Close(), db.ErrSalvageDue)
		s = openSalvaging(t, o)
	}
	bad := map[base.PartitionID]error{}
	for id, values := range want {
		p, err := s.Partition(id)
		if err != nil {
			bad[id] = err
			continue
		}
		require.Equal(t, len(values), int(p.HighWatermark()))
		for at, v := range values {
			var f storetype.Fetch
			if err := p.Read(&f, base.Offset(at), 1); err != nil {
				bad[id] = err
			} else {
				require.Contains(t, string(f.Batches[0]), v)
			}
		}
		appendTo(t, p, sealed(t, -1, -1, -1, 1, "more"))
	}
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.Set("more", nil) }))
	require.NoError(t, s.Flush())
	require.LessOrEqual(t, len(bad), 1)
	var ids []base.PartitionID
	for id, err := range bad {
		ids = append(ids, id)
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.True(t, slices.ContainsFunc(s.Damages(), func(d db.Damage) bool { return d.Touches(id) }), "%v", s.Damages())
	}
	for _, d := range s.Damages() {
		for id := range want {
			require.True(t, !d.Touches(id) || bad[id] != nil || diskfs.IsTable(damaged), "%d is said to be damaged: %v", id, d)
		}
	}
	for _, id := range ids {
		p, err := s.Partition(id)
		if err != nil {
			p = s.Unreadable(id)
		}
		require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(p) }))
	}
	require.NoError(t, s.Close())
	s = openSalvaging(t, o)
	if len(bad) > 0 {
		_, err := fs.Stat(fs.PathJoin("log", damaged))
		require.ErrorIs(t, err, iofs.ErrNotExist)
	}
	for id, values := range want {
		if bad[id] == nil {
			p, err := s.Partition(id)
			require.NoError(t, err)
			require.Len(t, readAll(t, p, 0), len(values)+1)
		}
	}
	if len(bad) > 0 {
		require.Empty(t, s.DiskAlerts())
	}
	require.NoError(t, s.Close())
}

// Pebble repeats the loading of statistics at once, also in a store that has stopped.
func TestStoppedStoreDoesNotSpinOnDamagedFile(t *testing.T) {
	whole, _ := manyTopics(t, 3)
	name := tablesOfKind(t, whole, keys.KindProducers, keys.KindData)[0]
	whole[name][len(whole[name])-1] ^= 1
	synctest.Test(t, func(t *testing.T) {
		var f faults
		var tries atomic.Int64
		f.set(func(op errorfs.Op) error {
			if path.Base(op.Path) == name && op.Kind == errorfs.OpOpen {
				tries.Add(1)
			}
			return nil
		})
		s, err := Open(db.Options{Dir: "log", FS: f.wrap(whole.mem(t)), Clock: new(fakeclock.Stopped)})
		if err == nil {
			time.Sleep(time.Minute)
			err = s.Close()
		}
		require.ErrorIs(t, err, storetype.ErrFailed)
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.Less(t, tries.Load(), int64(100))
	})
}
