package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// appendMixed appends overwritten values, tombstones, and transactions that span several batches.
func appendMixed(t *testing.T, p *Partition, round int) {
	r := rand.New(rand.NewPCG(1, uint64(round)))
	for i := range 6 {
		producer := int64(100*round + i)
		appendTo(t, p, inTransaction(t, p, producer, 0, 0, keyValue{key: fmt.Sprint("tx", producer%4), value: "v"}))
		for range 3 {
			appendTo(t, p, keyed(t, nobody, 10, keyValue{key: fmt.Sprint(r.IntN(12)), value: []string{"-", "v", "w"}[r.IntN(3)]}))
		}
		if i%3 == 0 {
			appendTo(t, p, marker(t, p, producer, 0, aborts))
		} else {
			appendTo(t, p, marker(t, p, producer, 0, commits))
		}
	}
}

// Runs that end after a few chunks leave the same log as runs that are never interrupted.
func TestCompactContinuesAnInterruptedRun(t *testing.T) {
	closed := errors.New("the run has ended")
	for _, pauses := range []int{1, 4, 9} {
		whole, want := openPartition(t, db.Options{})
		s, p := openPartition(t, db.Options{})
		for round := range 5 {
			if round < 2 {
				appendMixed(t, want, round)
				appendMixed(t, p, round)
			}
			o := CompactOptions{Now: int64(1+round) * 10_000, DeleteRetention: time.Second}
			compact(t, want, o)
			o.chunkBytes, o.OnlyResume = 300, true
			for runs := 0; runs == 0 || p.CompactedTo() < p.HighWatermark() || p.Revisit() == 1; runs++ {
				require.Less(t, runs, 300, "runs of %d chunks make no progress", pauses)
				left := pauses
				o.Pace = func(context.Context, CompactStats) error {
					if left--; left == 0 {
						return closed
					}
					return nil
				}
				if _, err := p.Compact(t.Context(), o); err != nil {
					require.ErrorIs(t, err, closed)
				}
				if runs == 1 {
					s, p = reopen(t, s, p.id)
				}
			}
			require.NoError(t, p.valid())
		}
		require.Equal(t, readAll(t, want, 0), readAll(t, p, 0), "runs of %d chunks", pauses)
		require.Equal(t, want.Revisit(), p.Revisit())
		require.NoError(t, errors.Join(s.Close(), whole.Close()))
	}
}

// openWithLargeKeys returns a store whose sstables have about 20 MB of one key kind.
func openWithLargeKeys(t *testing.T) *Store {
	s, p := openPartition(t, db.Options{})
	appendTo(t, p, keyed(t, nobody, 10, keyValue{key: "k", value: "v"}))
	random := rand.NewChaCha8([32]byte{})
	require.NoError(t, s.WriteDirectly(false, func(b *kv.Batch) (err error) {
		for range 1000 {
			key := make([]byte, 20_000)
			_, _ = random.Read(key) // never fails
			err = errors.Join(err, b.Set(append(keys.Partition(keys.KindShare, 9), key...), nil))
		}
		return err
	}))
	require.NoError(t, s.Flush())
	return s
}

func TestSweepMeasuresALargeKindInShortRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openWithLargeKeys(t)
		for _, run := range []struct {
			downtime time.Duration
			measures bool
		}{{0, false}, {time.Hour, true}, {time.Second, false}, {time.Hour, true}} {
			time.Sleep(run.downtime)
			s, _ = reopen(t, s, 1)
			require.NoError(t, s.Sweep(t.Context()))
			require.Equal(t, run.measures, db.Inspect(s.DB).CensusKeys.Load() >= 1000, run)
		}
		require.NoError(t, s.Close())
	})
}

func TestScrubContinuesWithinAKeyKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openWithLargeKeys(t)
		for runs, ended := 0, false; !ended; runs++ {
			require.Less(t, runs, 3)
			s, _ = reopen(t, s, 1)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			s.Scrub(ctx, ScrubOptions{Delay: time.Millisecond, OnIdle: func() { ended = true }})
			cancel()
		}
		require.NoError(t, s.Close())
	})
}
