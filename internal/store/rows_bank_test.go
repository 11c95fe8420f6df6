package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// A view never shows a partial commit.
func TestRowViewSeesCommitsAtomically(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	ps := tables(t, s, 4)
	var writers, readers sync.WaitGroup
	var done atomic.Bool
	readers.Go(func() {
		for !done.Load() {
			v := s.RowView()
			a, b := rowValue(t, v, ps[0], "k"), rowValue(t, v, ps[3], "k")
			if a != b {
				t.Errorf("%s and %s are of different commits", a, b)
			}
			if err := errors.Join(v.Durable(t.Context()), v.Close()); err != nil {
				t.Error(err)
			}
		}
	})
	for w := range 3 {
		writers.Go(func() {
			for i := range 100 {
				var group []*storetype.Append
				for _, p := range ps {
					a := keyed(t, nobody, 1, keyValue{key: "k", value: fmt.Sprint(w, "/", i)})
					a.Partition = p
					group = append(group, a)
				}
				group[0].With = len(ps) - 1
				if err := s.Append(group, storetype.AppendHooks{}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	done.Store(true)
	readers.Wait()
}

// transfer atomically moves money between two accounts in different partitions and writes a
// receipt. It retries on conflicts.
func transfer(t testing.TB, s *Store, ps []*Partition, rnd *rand.Rand, receipt string) (conflicts int, err error) {
	for ; ; conflicts++ {
		v := s.RowView()
		var reads []storetype.RowRead
		var group []*storetype.Append
		by := 1 + rnd.IntN(20)
		for i, p := range ps[:2] {
			key := "a" + strconv.Itoa(rnd.IntN(4))
			r, ok, err := v.Row(p, []byte(key))
			if err != nil {
				return conflicts, errors.Join(err, v.Close())
			}
			read, balance := storetype.RowRead{Partition: p, Key: []byte(key), Offset: -1}, 0
			if ok {
				read.Offset = r.Offset
				if balance, err = strconv.Atoi(string(r.Value)); err != nil {
					return conflicts, errors.Join(err, v.Close())
				}
			}
			if balance += by - 2*i*by; balance == 0 {
				group = append(group, keyed(t, nobody, 1, keyValue{key: key, value: "-"}))
			} else {
				group = append(group, keyed(t, nobody, 1, keyValue{key: key, value: strconv.Itoa(balance)}))
			}
			reads = append(reads, read)
		}
		group = append(group, keyed(t, nobody, 1, keyValue{key: receipt, value: strings.Repeat("x", rnd.IntN(2000))}))
		for i := range group {
			group[i].Partition = ps[i]
		}
		group[0].With, group[0].Reads = len(group)-1, reads
		if rnd.IntN(2) == 0 {
			group[0].AsOf = v.AsOf()
		}
		if err := errors.Join(v.Close(), s.Append(group, storetype.AppendHooks{})); err != nil {
			return conflicts, err
		}
		if err := group[0].Err; !errors.Is(err, storetype.ErrRowChanged) {
			return conflicts, err
		}
	}
}

// After a power loss at any point, the total is correct, the rows match the records, and
// acknowledged transfers survive.
func TestRowsAfterPowerLoss(t *testing.T) {
	for seed := range uint64(4) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		disk := faultdisk.NewMem()
		o := db.Options{Dir: "log", FS: disk, MemTableBytes: smallMemTable, ApartBytes: []int{0, 64}[seed%2]}
		s, err := Open(o)
		require.NoError(t, err)
		s.rows.clocks = []int{rowClocks, 5}[seed/2%2]
		ps := tables(t, s, 3)
		var mu sync.Mutex
		var acked []string
		enough := make(chan struct{})
		at := 1 + rnd.IntN(40)
		var wg sync.WaitGroup
		for w := range 4 {
			r := rand.New(rand.NewPCG(seed, uint64(1+w)))
			wg.Go(func() {
				for i := range 15 {
					receipt := fmt.Sprint(w, "/", i)
					if _, err := transfer(t, s, ps, r, receipt); err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					if acked = append(acked, receipt); len(acked) == at {
						close(enough)
					}
					mu.Unlock()
				}
			})
		}
		<-enough
		mu.Lock()
		before := append([]string(nil), acked...)
		mu.Unlock()
		o.FS = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rnd.IntN(3)], RNG: rnd})
		wg.Wait()
		checkBank(t, ps, acked, 60)
		require.NoError(t, s.Close())

		s, err = Open(o)
		require.NoError(t, err)
		checkBank(t, openPartitions(t, s, 3), before, -1)
		require.NoError(t, s.Close())
	}
}

func checkBank(t *testing.T, ps []*Partition, acked []string, receipts int) {
	t.Helper()
	v := ps[0].store.RowView()
	defer func() { require.NoError(t, v.Close()) }()
	sum := 0
	for i, p := range ps {
		want := map[string]string{}
		for _, r := range readAll(t, p, 0) {
			want[r.key] = r.value
		}
		got, err := readRows(v, p, nil, nil)
		require.NoError(t, err)
		for _, r := range got {
			require.Equal(t, want[r.key], r.value, "the row of %s in partition %d", r.key, i)
			delete(want, r.key)
			if i < 2 {
				balance, err := strconv.Atoi(r.value)
				require.NoError(t, err)
				sum += balance
			}
		}
		for key, value := range want {
			require.Equal(t, "-", value, "%s has no row", key)
		}
		if i == 2 && receipts >= 0 {
			require.Len(t, got, receipts)
		}
	}
	for _, r := range acked {
		require.NotEqual(t, "-", rowValue(t, v, ps[2], r), "%s was acknowledged", r)
	}
	require.Zero(t, sum)
}
