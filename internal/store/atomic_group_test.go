package store

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// atomicGroupOf returns an atomic group with one batch for each partition.
func atomicGroupOf(t testing.TB, value string, ps ...*Partition) []*storetype.Append {
	t.Helper()
	out := make([]*storetype.Append, len(ps))
	for i, p := range ps {
		out[i] = sealed(t, -1, -1, -1, 0, value)
		out[i].Partition = p
	}
	out[0].With = len(ps) - 1
	return out
}

func openPartitions(t testing.TB, s *Store, n int) []*Partition {
	t.Helper()
	ps := make([]*Partition, n)
	for i := range ps {
		var err error
		ps[i], err = s.Partition(base.PartitionID(i + 1))
		require.NoError(t, err)
	}
	return ps
}

// TestAtomicGroupRejectedAsUnit checks that a rejected batch fails its atomic group, but no other
// batch in the call.
func TestAtomicGroupRejectedAsUnit(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	ps := openPartitions(t, s, 3)
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(ps[1]) }))

	refused := atomicGroupOf(t, "refused", ps...)
	producer := append(atomicGroupOf(t, "p", ps[0]), sealed(t, 7, 0, 0, 0, "p"))
	producer[0].With, producer[1].Partition = 1, ps[2]
	stored := atomicGroupOf(t, "stored", ps[0], ps[2])
	alone := atomicGroupOf(t, "alone", ps[2])
	all := append(append(append(refused, producer...), stored...), alone...)
	require.NoError(t, s.Append(all, storetype.AppendHooks{}))
	require.ErrorIs(t, refused[0].Err, ErrRefusedWith)
	require.ErrorIs(t, refused[1].Err, storetype.ErrPartitionDropped)
	require.ErrorIs(t, refused[2].Err, ErrRefusedWith)
	require.ErrorIs(t, producer[1].Err, recordbatch.ErrInvalidRecord)
	require.Equal(t, []string{"stored"}, values(t, ps[0], 0))
	require.Equal(t, []string{"stored", "alone"}, values(t, ps[2], 0))
	require.NoError(t, ps[0].valid())
}

// TestAtomicGroupVisibility checks that a reader that sees one batch of a group sees all of them.
func TestAtomicGroupVisibility(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	ps := openPartitions(t, s, 16)
	first, last := ps[0], ps[len(ps)-1]
	var writers, readers sync.WaitGroup
	var done atomic.Bool
	var halves atomic.Int64
	for range 2 {
		readers.Go(func() {
			for !done.Load() {
				// The last partition is published after the first, so reading in the reverse order
				// would prove nothing.
				if a, b := first.HighWatermark(), last.HighWatermark(); b < a {
					halves.Add(1)
				}
			}
		})
	}
	for range 4 {
		writers.Go(func() {
			for range 200 {
				if err := s.Append(atomicGroupOf(t, "v", ps...), storetype.AppendHooks{}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	done.Store(true)
	readers.Wait()
	require.Zero(t, halves.Load(), "reads that saw a partial commit")
	require.EqualValues(t, 800, last.HighWatermark())
}

// TestAtomicGroupAfterPowerLoss checks that a power loss at any time leaves all batches of a group
// or none.
func TestAtomicGroupAfterPowerLoss(t *testing.T) {
	for seed := range uint64(10) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		disk := faultdisk.NewMem()
		o := db.Options{Dir: "log", FS: disk, MemTableBytes: smallMemTable, ApartBytes: []int{0, 64}[seed%2]}
		s, err := Open(o)
		require.NoError(t, err)
		ps := openPartitions(t, s, 4)
		var mu sync.Mutex
		acked := map[string]bool{}
		enough := make(chan struct{})
		var wg sync.WaitGroup
		at := 1 + rnd.IntN(60)
		for w := range 3 {
			pad := fmt.Sprintf("%0*d", 1+rnd.IntN(2000), 0)
			wg.Go(func() {
				for i := range 40 {
					value := strconv.Itoa(w) + "/" + strconv.Itoa(i) + "/" + pad
					if err := s.Append(atomicGroupOf(t, value, ps...), storetype.AppendHooks{}); err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					if acked[value] = true; len(acked) == at {
						close(enough)
					}
					mu.Unlock()
				}
			})
		}
		<-enough
		mu.Lock()
		before := make([]string, 0, len(acked))
		for v := range acked {
			before = append(before, v)
		}
		mu.Unlock()
		o.FS = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rnd.IntN(3)], RNG: rnd})
		wg.Wait()
		require.NoError(t, s.Close())

		s, err = Open(o)
		require.NoError(t, err)
		ps = openPartitions(t, s, 4)
		there := values(t, ps[0], 0)
		require.Subset(t, there, before, "seed %d", seed)
		for _, p := range ps[1:] {
			require.ElementsMatch(t, there, values(t, p, 0), "seed %d", seed)
		}
		require.NoError(t, s.Close())
	}
}
