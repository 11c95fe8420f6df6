package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/test/testenv"
)

// openSalvaging opens a store as a Log does.
func openSalvaging(t *testing.T, o db.Options) *Store {
	t.Helper()
	o.Salvage = true
	s, err := Open(o)
	if errors.Is(err, db.ErrSalvageDue) {
		s, err = Open(o)
	}
	require.NoError(t, err)
	return s
}

func salvageOptions(fs db.FS) db.Options {
	return db.Options{Dir: "log", FS: withWindowsRules(fs), Clock: new(fakeclock.Stopped), ApartBytes: 3000, HoldCompactions: func() bool { return true }}
}

// tablesOfKind returns the sstables of a closed store that have keys of one of the kinds.
func tablesOfKind(t *testing.T, fl files, kinds ...byte) (names []string) {
	s, err := Open(salvageOptions(fl.mem(t)))
	require.NoError(t, err)
	levels, err := s.KV().SSTables()
	require.NoError(t, errors.Join(err, s.Close()))
	for _, table := range slices.Concat(levels...) {
		if slices.Contains(kinds, table.Smallest.UserKey[0]) {
			names = append(names, table.FileNum.String()+".sst")
		}
	}
	return names
}

const treePartitions = 4

// randomTree returns a closed store whose upper sstables overwrite and delete keys of the lower ones. Each of them has
// several partitions.
func randomTree(t *testing.T, r *rand.Rand) files {
	fs := db.NewMemFS()
	var hold atomic.Bool
	o := salvageOptions(fs)
	o.HoldCompactions = hold.Load
	s, err := Open(o)
	require.NoError(t, err)
	_, err = s.Partition(1000) // so that the others share sstables
	require.NoError(t, err)
	sequences := make(map[[2]int64]int32)
	for round := range 4 {
		for range 700 >> min(round, 2) {
			p, err := s.Partition(base.PartitionID(1 + r.IntN(treePartitions)))
			require.NoError(t, err)
			value := strings.Repeat("v", []int{5, 5, 5, 5, 5, 400, 400, 3500}[r.IntN(8)])
			records, producer := pairs([]string{fmt.Sprint("k", r.IntN(150)), value, fmt.Sprint("k", r.IntN(150)), "w"}), int64(r.IntN(8))
			switch key := [2]int64{int64(p.id), producer}; {
			case producer > 1:
				appendTo(t, p, keyed(t, recordbatch.FinishOptions{ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1}, 1, records...))
			case r.IntN(3) == 0:
				appendTo(t, p, marker(t, p, producer, 0, recordbatch.Marker{Commit: r.IntN(2) == 0}))
			default:
				appendTo(t, p, inTransaction(t, p, producer, 0, sequences[key], records...))
				sequences[key] += int32(len(records))
			}
		}
		for id := base.PartitionID(1); id <= treePartitions && round > 0; id++ {
			p, err := s.Partition(id)
			require.NoError(t, err)
			switch {
			case id == 1:
				require.NoError(t, p.TrimTo(min(p.LogStart()+base.Offset(1+r.IntN(60)), p.HighWatermark())))
			case id == 2:
				compact(t, p, CompactOptions{})
			case id == 3 && round == 3:
				require.NoError(t, p.TrimTo(p.HighWatermark()))
			}
		}
		require.NoError(t, errors.Join(s.Set(fmt.Sprint("round ", round), nil), s.Flush()))
		if round == 0 {
			require.NoError(t, db.Inspect(s.DB).Compactions.Compact(t.Context(), s.KV(), []byte{0}, []byte{keys.Kinds}))
			hold.Store(true)
		}
	}
	require.NoError(t, s.Close())
	return readFiles(t, fs, "log")
}

// partitionView is what readers see of a partition. A batch is the text of its records, and a hole is "".
type partitionView struct {
	Start, End, Stable base.Offset
	Bytes, Records     int64
	Batches            map[base.Offset]string
	Aborted            map[base.Offset][]int64 // the producers whose transactions a read of each batch reports
}

func viewOf(t *testing.T, s *Store, id base.PartitionID) (v partitionView, holes int) {
	p, err := s.Partition(id)
	require.NoError(t, err)
	v = partitionView{p.LogStart(), p.HighWatermark(), p.LastStable(), p.SizeBytes(), p.Records(), map[base.Offset]string{}, map[base.Offset][]int64{}}
	for at := v.Start; at < v.End; {
		f := storetype.Fetch{Committed: at < v.Stable}
		err := p.Read(&f, at, 1)
		if hole, ok := errors.AsType[*storetype.CorruptBatchError](err); ok && len(f.Batches) == 0 {
			v.Batches[hole.Offset] = ""
			holes++
			at, err = p.NextBatch(hole.Offset)
			require.NoError(t, err)
			continue
		}
		require.NotEmpty(t, f.Batches, "offset %d: %v", at, err)
		h, records, err := decodeBatch(f.Batches[0])
		require.NoError(t, err)
		if v.Batches[h.BaseOffset], at = fmt.Sprint(records), h.NextOffset(); h.IsTransactional() && !h.IsControl() {
			for _, a := range f.Aborted {
				if a.ProducerID == h.ProducerID && a.First <= h.BaseOffset {
					v.Aborted[h.BaseOffset] = append(v.Aborted[h.BaseOffset], a.ProducerID)
				}
			}
		}
	}
	return v, holes
}

func TestSalvageRestoresRandomTrees(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	for seed := range uint64(testenv.Size(1, 20)) {
		r := rand.New(rand.NewPCG(testenv.Seed(), seed))
		whole := randomTree(t, r)
		want := make(map[base.PartitionID]partitionView)
		s := openSalvaging(t, salvageOptions(whole.mem(t)))
		for id := base.PartitionID(1); id <= treePartitions; id++ {
			want[id], _ = viewOf(t, s, id)
		}
		settings := make(map[string][]byte)
		err := s.Scan("", func(name string, value []byte) error { settings[name] = value; return nil })
		require.NoError(t, errors.Join(err, s.Close()))
		withBatches := tablesOfKind(t, whole, keys.KindData)
		for _, name := range slices.Sorted(maps.Keys(whole)) {
			if !integrity.IsData(path.Base(name)) {
				continue
			}
			at := r.IntN(len(whole[name]))
			t.Run(fmt.Sprintf("%d/%s at %d of %d", seed, name, at, len(whole[name])), func(t *testing.T) {
				changed := maps.Clone(whole)
				changed[name], changed[integrity.RecordName] = bytes.Clone(whole[name]), []byte(path.Base(name))
				changed[name][at] ^= 1
				o := salvageOptions(changed.mem(t))
				holes := checkSalvaged(t, o, want, settings)
				if strings.HasSuffix(name, ".sst") && !slices.Contains(withBatches, name) {
					require.Zero(t, holes)
				}
				if holes > 0 {
					checkAccepted(t, o, want, holes)
				}
			})
		}
	}
}

func TestSalvageRestoresDeferredRemovals(t *testing.T) {
	fs := db.NewMemFS()
	s := openSalvaging(t, salvageOptions(fs))
	r := newReplica(t, s, 16)
	r.create(7, 8)
	r.mustAppend(8, "dropped, and no longer in the log")
	early := r.last
	r.mustAppend(7, "trimmed")
	r.mustAppend(8, "dropped")
	r.mustAppend(7, "kept")
	kept := r.last
	_, _, err := r.append(9, sealed(t, -1, -1, -1, 1, "rejected"))
	require.ErrorIs(t, err, ErrUnknownPartition)
	r.trim(7, 1)
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(8, r.last)) })
	applied := r.last
	require.NoError(t, s.RemoveLogTo(16, 1, early))
	unapplied := r.save(7, sealed(t, -1, -1, -1, 1, "unapplied"))
	require.NoError(t, errors.Join(s.Flush(), s.Close()))
	stored := readFiles(t, fs, "log")
	name := tablesOfKind(t, stored, keys.KindDeferred)[0]
	stored[name][0] ^= 1
	stored[integrity.RecordName] = []byte(name)

	s = openSalvaging(t, salvageOptions(stored.mem(t)))
	require.NoError(t, s.CheckReplica(16, 1))
	require.NoError(t, s.RemoveLogTo(16, 1, applied))
	it, err := s.KV().NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindData}, UpperBound: []byte{keys.KindData + 1}})
	require.NoError(t, err)
	var left [][]byte
	for ok := it.First(); ok; ok = it.Next() {
		left = append(left, bytes.Clone(it.Key()))
	}
	require.NoError(t, errors.Join(it.Close(), s.Close()))
	require.Equal(t, [][]byte{keys.Position(7, kept), keys.Position(7, unapplied)}, left)
}

// checkSalvaged opens a store, compares it with the intact one, and returns the number of its unreadable batches.
func checkSalvaged(t *testing.T, o db.Options, want map[base.PartitionID]partitionView, settings map[string][]byte) (holes int) {
	s := openSalvaging(t, o)
	for id, want := range want {
		got, n := viewOf(t, s, id)
		holes += n
		for at, batch := range got.Batches {
			if batch == "" {
				if got.Batches[at] = want.Batches[at]; want.Aborted[at] != nil {
					got.Aborted[at] = want.Aborted[at]
				}
			}
		}
		require.Equal(t, want, got, "partition %d", id)
	}
	for name := range settings {
		_, ok, err := s.Get(name)
		require.NoError(t, err)
		require.True(t, ok, "setting %s", name)
	}
	require.True(t, holes == 0 || len(s.DiskAlerts()) > 0)
	require.NoError(t, s.Close())
	return holes
}

// checkAccepted accepts the loss of a store's holes, and checks that only their records are gone.
func checkAccepted(t *testing.T, o db.Options, want map[base.PartitionID]partitionView, batches int) {
	var holes []Hole
	require.NoError(t, db.Salvage(t.Context(), o, false, Open, func(s *Store, _ []string, full bool) (keep bool, err error) {
		holes, err = s.Holes(t.Context(), full)
		for _, h := range holes {
			err = errors.Join(err, s.FillHole(h))
		}
		return true, err
	}))
	o.HoldCompactions = nil
	s := openSalvaging(t, o)
	for id, want := range want {
		got, n := viewOf(t, s, id)
		require.Zero(t, n)
		require.Equal(t, want.End, got.End)
		require.Len(t, got.Batches, len(want.Batches))
		for at, batch := range want.Batches {
			if slices.ContainsFunc(holes, func(h Hole) bool { return h.Partition == id && h.first <= at && at < h.Next }) {
				batches--
			} else {
				require.Equal(t, batch, got.Batches[at])
			}
		}
	}
	require.Zero(t, batches, "the holes differ from the unreadable batches")
	require.NoError(t, s.Purge(t.Context(), db.PurgeOptions{Report: func(string, int, int) {}}))
	require.Empty(t, s.DiskAlerts())
	kept, err := o.FS.List(o.FS.PathJoin(o.Dir, salvage.KeptDir))
	require.NoError(t, errors.Join(err, s.Close()))
	require.Empty(t, kept, "an erasure must remove the damaged files")
}
