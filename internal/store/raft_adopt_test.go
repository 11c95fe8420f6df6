package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// The partitions of the store to adopt.
const (
	adoptedPlain     base.PartitionID = 1 + iota // trimmed mid-batch, with a producer and large batches
	adoptedCompacted                             // starts at offset 0
	adoptedEmpty
	adoptedTransacts // committed, aborted and open transactions
	adoptedRows      // has rows but is no longer a table
	adoptedTable
	adoptedBeyond
)

// unreplicated fills the partitions like a standalone Log, and closes the store.
func unreplicated(t testing.TB, fs db.FS) {
	s, err := Open(db.Options{Dir: "log", FS: fs})
	require.NoError(t, err)
	part := func(id base.PartitionID) *Partition {
		p, err := s.Partition(id)
		require.NoError(t, err)
		return p
	}
	plain, rows := part(adoptedPlain), part(adoptedRows)
	for i := range int32(8) {
		large := strings.Repeat("x", 150_000*int(i%2))
		appendTo(t, plain, sealed(t, 5, 0, 2*i, 10, fmt.Sprint("plain", i), large))
		appendTo(t, part(adoptedCompacted), keyed(t, nobody, 10, keyValue{fmt.Sprint("k", i%3), fmt.Sprint("v", i), 0}))
	}
	_, err = plain.Trim(3)
	require.NoError(t, err)
	x := part(adoptedTransacts)
	appendTo(t, x, inTransaction(t, x, 1, 0, 0, keyValue{"a", "aborted", 0}))
	appendTo(t, x, inTransaction(t, x, 2, 0, 0, keyValue{"b", "committed", 0}))
	appendTo(t, x, marker(t, x, 1, 0, aborts))
	appendTo(t, x, marker(t, x, 2, 0, commits))
	appendTo(t, x, inTransaction(t, x, 3, 0, 0, keyValue{"c", "open", 0}))
	for _, p := range []*Partition{rows, part(adoptedTable)} {
		require.NoError(t, p.KeepRows(true))
		appendTo(t, p, keyed(t, nobody, 10, keyValue{"k", "row", 0}, keyValue{"l", "row", 0}))
	}
	require.NoError(t, s.Close())
}

func adopt(tx *Tx) error {
	return tx.AdoptShard(AdoptedShard{Shard: 16, Replica: 1,
		Partitions: []AdoptedPartition{{ID: adoptedPlain}, {ID: adoptedCompacted}, {ID: adoptedEmpty},
			{ID: adoptedTransacts}, {ID: adoptedRows}, {ID: adoptedTable, Table: true}},
		Records: adoptedRecords})
}

func adoptedRecords(index base.RaftIndex, term uint64) (AdoptedRecords, error) {
	return AdoptedRecords{[]byte("bootstrap"), fmt.Append(nil, term), fmt.Append(nil, index)}, nil
}

// contentsOf returns the data that readers see, whether or not the partitions are replicated.
func contentsOf(t testing.TB, s *Store) map[string]any {
	t.Helper()
	all := map[string]any{}
	for id := adoptedPlain; id < adoptedBeyond; id++ {
		p, _, err := s.lookup(id)
		require.NoError(t, err)
		if p == nil {
			continue // never written
		}
		require.NoError(t, p.valid())
		committed, _, err := readCommitted(p, p.LogStart(), 1<<20)
		require.NoError(t, err)
		all[fmt.Sprint(id)] = []any{p.LogStart(), p.HighWatermark(), p.LastStable(), p.SizeBytes(), p.Records(), readAll(t, p, p.LogStart()), committed}
	}
	delete(all, fmt.Sprint(adoptedEmpty))
	return all
}

func TestAdoptShardWithUnusedTable(t *testing.T) {
	t.Parallel()
	s := openMem(t, faultdisk.NewMem())
	require.NoError(t, s.Update(func(tx *Tx) error {
		return tx.AdoptShard(AdoptedShard{Shard: 16, Replica: 1, Partitions: []AdoptedPartition{{ID: adoptedTable, Table: true}}, Records: adoptedRecords})
	}))
	r := newReplica(t, s, 16)
	r.put(adoptedTable, "k", "row")
	row, ok, err := r.partition(adoptedTable).Row([]byte("k"))
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, "row", string(row.Value))
}

func TestAdoptShard(t *testing.T) {
	t.Parallel()
	disk := faultdisk.NewMem()
	unreplicated(t, disk)
	s := openMem(t, disk)
	want := contentsOf(t, s)
	require.NoError(t, s.Close())
	s = openMem(t, disk)
	err := s.Update(func(tx *Tx) error {
		return tx.AdoptShard(AdoptedShard{Shard: 16, Replica: 1, Partitions: []AdoptedPartition{{ID: adoptedTable, Table: true}, {ID: adoptedPlain, Table: true}}})
	})
	var refused *AdoptError
	require.ErrorAs(t, err, &refused)
	require.Equal(t, adoptedPlain, refused.Partition)
	require.ErrorIs(t, err, storetype.ErrNoRows)
	require.NoError(t, s.Update(adopt))
	require.NoError(t, s.Close())

	disk = disk.CrashClone(vfs.CrashCloneCfg{})
	s = openMem(t, disk)
	require.Equal(t, want, contentsOf(t, s))
	require.ErrorContains(t, s.Update(adopt), "shard 16 already exists")
	r := newReplica(t, s, 16)
	require.Equal(t, base.RaftIndex(16), r.applied(), "the highest end offset")
	require.Equal(t, base.RaftIndex(16), r.last)
	r.now = s.opts.Clock.Now().UnixMilli()
	empty := r.partition(adoptedEmpty)
	require.Zero(t, empty.HighWatermark())

	// A retried batch gets its original offset.
	at, duplicate, err := r.append(adoptedPlain, sealed(t, 5, 0, 14, 10, "plain7", strings.Repeat("x", 150_000)))
	require.NoError(t, err)
	require.True(t, duplicate)
	require.Equal(t, base.Offset(14), at)
	_, _, err = r.append(adoptedPlain, sealed(t, 5, 0, 20, 10, "a gap"))
	require.ErrorIs(t, err, storetype.ErrOutOfOrderSequence)

	// Open transactions end normally.
	x := r.partition(adoptedTransacts)
	require.Equal(t, base.Offset(4), x.LastStable())
	require.Equal(t, base.Offset(5), r.mustTransact(adoptedTransacts, marker(t, x, 3, 0, recordbatch.Marker{Commit: true, CoordinatorEpoch: 2})))
	require.Equal(t, base.Offset(6), x.LastStable())

	// New batches continue at the old end offsets.
	for id, next := range map[base.PartitionID]base.Offset{adoptedPlain: 16, adoptedCompacted: 8, adoptedEmpty: 0, adoptedRows: 2} {
		require.Equal(t, next, r.mustAppend(id, "new"))
	}

	// A table keeps maintaining its rows, and a former table has none.
	_, _, err = r.partition(adoptedRows).Row([]byte("k"))
	require.ErrorIs(t, err, storetype.ErrNoRows)
	_, _, err = r.append(adoptedTable, keyed(t, nobody, 10, keyValue{"k", "newer", 0}))
	require.NoError(t, err)
	for key, want := range map[string]string{"k": "newer", "l": "row"} {
		row, ok, err := r.partition(adoptedTable).Row([]byte(key))
		require.NoError(t, err)
		require.True(t, ok)
		require.Equal(t, want, string(row.Value))
	}

	// Build a second replica from this one, and a third from the second.
	first := openMem(t, db.NewMemFS())
	for from, to := s, first; ; from, to = first, openMem(t, db.NewMemFS()) {
		_, err = importShard(to, 16, bytes.NewReader(export(t, from, 16)), nil, nil)
		require.NoError(t, err)
		require.Equal(t, hashOf(t, s, 16, nil), hashOf(t, to, 16, nil))
		require.Equal(t, contentsOf(t, s), contentsOf(t, to))
		if from == first {
			break
		}
	}

	// Compaction and trims cover both adopted and replicated batches.
	p := r.partition(adoptedCompacted)
	require.NoError(t, s.RemoveLogTo(16, 1, r.last))
	require.Positive(t, compact(t, p, CompactOptions{}).RecordsRemoved)
	require.Equal(t, []keyValue{{"k0", "v6", 6}, {"k1", "v7", 7}, {"k2", "v5", 5}}, sortedKeys(readAll(t, p, 0)))
	r.trim(adoptedPlain, 17)
	r.trim(adoptedCompacted, 1)
	r.trim(adoptedTransacts, 1)
	require.NoError(t, s.RemoveLogTo(16, 1, r.last))
	for id, batches := range map[base.PartitionID]int{adoptedPlain: 0, adoptedTransacts: 5} {
		it, err := s.KV().NewIter(r.partition(id).bounds(keys.KindData, 0, 1<<62))
		require.NoError(t, err)
		n := 0
		for ok := it.First(); ok; ok = it.Next() {
			n++
		}
		require.NoError(t, it.Close())
		require.Equal(t, batches, n, "batches that are left of partition %d", id)
	}
	want = contentsOf(t, s)
	require.NoError(t, s.Close())
	require.Equal(t, want, contentsOf(t, openMem(t, disk)))
}

// sortedKeys returns the keyed records in key order.
func sortedKeys(all []keyValue) (out []keyValue) {
	for _, key := range []string{"k0", "k1", "k2"} {
		for _, r := range all {
			if r.key == key {
				out = append(out, r)
			}
		}
	}
	return out
}

// After a power loss at any point, the partitions are intact and either all adopted or all
// unreplicated.
func TestAdoptShardCrash(t *testing.T) {
	t.Parallel()
	disk := faultdisk.NewMem()
	unreplicated(t, disk)
	var left []*faultdisk.Mem
	rng := rand.New(rand.NewPCG(1, 2))
	var adopting atomic.Bool
	var mu sync.Mutex // guards left and rng, because Pebble writes from several goroutines
	watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if adopting.Load() && (op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
			mu.Lock()
			defer mu.Unlock()
			for percent := 0; percent <= 100; percent += 50 {
				left = append(left, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}))
			}
		}
		return nil
	}))
	s := openMem(t, watched)
	want := contentsOf(t, s)
	require.NoError(t, s.Close())
	s = openMem(t, watched)
	adopting.Store(true)
	require.NoError(t, s.Update(adopt))
	adopting.Store(false)
	mu.Lock()
	defer mu.Unlock()
	left = append(left, disk.CrashClone(vfs.CrashCloneCfg{}))
	replicated := 0
	for _, disk := range left {
		s := openMem(t, disk)
		require.Equal(t, want, contentsOf(t, s))
		p, _, err := s.lookup(adoptedPlain)
		require.NoError(t, err)
		if p.Shard() == 16 {
			replicated++
		}
		require.NoError(t, s.Close())
	}
	require.Positive(t, replicated)
	require.Less(t, replicated, len(left), "of %d", len(left))
}
