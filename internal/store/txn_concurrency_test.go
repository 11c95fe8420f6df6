package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
)

// TestReadCommittedDuringCompaction checks that readers see each committed record once, in order,
// and no aborted record, while compactions remove aborted records and their markers as early as
// possible.
func TestReadCommittedDuringCompaction(t *testing.T) {
	const producers, transactions, readers = 3, 80, 2
	for _, tail := range []int64{1 << 10, 1 << 20} {
		t.Run(fmt.Sprint("tail=", tail), func(t *testing.T) {
			s, p := openPartition(t, db.Options{TailCacheBytes: tail, MemTableBytes: 64 << 10})
			want := make([][]keyValue, producers)
			var writing, working sync.WaitGroup
			for i := range want {
				r := rand.New(rand.NewPCG(uint64(i), 1))
				writing.Go(func() {
					try := func(a *storetype.Append) {
						if err := s.Append([]*storetype.Append{a}, storetype.AppendHooks{}); err != nil || a.Err != nil {
							t.Error(err, a.Err)
						}
					}
					seq := int32(0)
					for n := range transactions {
						commit := r.IntN(2) == 0
						for range 1 + r.IntN(3) {
							x := keyValue{key: fmt.Sprint(i, "/", seq), value: fmt.Sprint(n, commit)}
							a := inTransaction(t, p, int64(i), 0, seq, x)
							try(a)
							if seq++; commit {
								x.offset = a.BaseOffset
								want[i] = append(want[i], x)
							}
						}
						try(marker(t, p, int64(i), 0, recordbatch.Marker{Commit: commit}))
					}
				})
			}
			done := make(chan struct{})
			working.Go(func() {
				now := int64(1)
				repeatUntil(t, done, func() error {
					now++
					_, err := p.Compact(t.Context(), CompactOptions{Now: now})
					return err
				})
			})
			got := make([][]keyValue, readers)
			for i := range got {
				working.Go(func() {
					wake := make(chan struct{}, 1)
					p.Watch(wake)
					defer p.Unwatch(wake)
					for from, over := base.Offset(0), false; ; {
						records, next, err := readCommitted(p, from, 2<<10)
						if err != nil || next < from {
							t.Errorf("reading from %d came to %d: %v", from, next, err)
							return
						}
						got[i], from = append(got[i], records...), next
						if over {
							return
						}
						select {
						case <-wake:
						case <-done:
							over = true // read once more
						}
					}
				})
			}
			writing.Wait()
			require.Equal(t, p.HighWatermark(), p.LastStable())
			close(done)
			working.Wait()
			all := slices.Concat(want...)
			slices.SortFunc(all, func(a, b keyValue) int { return int(a.offset - b.offset) })
			for i := range got {
				require.Equal(t, all, got[i])
			}
			for range 3 { // remove the data, set the markers' delete horizon, remove the markers
				compact(t, p, CompactOptions{Now: 1 << 40})
			}
			require.LessOrEqual(t, abortedKeys(t, s), 1, "all are removed except the one at the end of the log")
			require.NoError(t, s.Close())
		})
	}
}

// TestTailReadDetectsRemovedMarkers checks that batches taken from the tail cache before a
// compaction removed their marker are not returned without their aborted transaction.
func TestTailReadDetectsRemovedMarkers(t *testing.T) {
	for compactions, same := range []bool{true, true, true, false} {
		s, p := openPartition(t, db.Options{})
		appendTo(t, p, inTransaction(t, p, 1, 0, 0, keyValue{"a", "aborted", 0}))
		appendTo(t, p, marker(t, p, 1, 0, aborts))
		appendTo(t, p, keyed(t, nobody, 10, keyValue{"b", "plain", 0}))
		f := storetype.Fetch{Committed: true, HighWatermark: 3, End: 3}
		found, err := p.readTail(&f, 0, 1<<20)
		require.NoError(t, err)
		require.True(t, found)
		for range compactions { // remove the data, set the marker's delete horizon, remove the marker
			compact(t, p, CompactOptions{Now: 1000})
		}
		got, err := p.tailAborted(&f, 0)
		require.NoError(t, err)
		require.Equal(t, same, got, "after %d compactions", compactions)
		if same {
			require.Len(t, f.Aborted, 1)
		} else {
			require.Empty(t, f.Batches)
		}
		require.NoError(t, s.Close())
	}
}
