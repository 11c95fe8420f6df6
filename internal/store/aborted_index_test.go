package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
)

// abortHistory writes single-record transactions and tracks the aborted ones.
type abortHistory struct {
	t       *testing.T
	p       *Partition
	first   map[int64]base.Offset          // of the open transactions
	next    map[int64]int32                // sequences
	aborted []storetype.AbortedTransaction // by marker
}

func newAbortHistory(t *testing.T, o db.Options) *abortHistory {
	s, p := openPartition(t, o)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &abortHistory{t: t, p: p, first: map[int64]base.Offset{}, next: map[int64]int32{}}
}

// toggle begins a transaction of the producer, or ends the open one.
func (h *abortHistory) toggle(producer int64, end recordbatch.Marker) {
	first, open := h.first[producer]
	if !open {
		h.first[producer] = appendTo(h.t, h.p, inTransaction(h.t, h.p, producer, 0, h.next[producer], keyValue{"k", "v", 0}))
		h.next[producer]++
		return
	}
	delete(h.first, producer)
	if at := appendTo(h.t, h.p, marker(h.t, h.p, producer, 0, end)); !end.Commit {
		h.aborted = append(h.aborted, storetype.AbortedTransaction{ProducerID: producer, First: first, Marker: at})
	}
}

// read compares the aborted transactions of one read with the history, and returns the next offset.
func (h *abortHistory) read(f *storetype.Fetch, from base.Offset, maxBytes int) (next base.Offset) {
	require.NoError(h.t, h.p.Read(f, from, maxBytes))
	var want []storetype.AbortedTransaction
	last, err := recordbatch.ParseHeader(f.Batches[len(f.Batches)-1])
	require.NoError(h.t, err)
	for _, a := range h.aborted {
		if a.Marker >= from && a.First < last.NextOffset() {
			want = append(want, a)
		}
	}
	require.True(h.t, slices.Equal(want, f.Aborted), "from %d: want %v, got %v", from, want, f.Aborted)
	for _, b := range f.Batches {
		header, err := recordbatch.ParseHeader(b)
		require.NoError(h.t, err)
		aborted := slices.ContainsFunc(want, func(a storetype.AbortedTransaction) bool { return a.First == header.BaseOffset })
		require.Equal(h.t, aborted, f.IsAborted(&header), "offset %d", header.BaseOffset)
	}
	return last.NextOffset()
}

func TestReadCommittedWorkIsLinearBehindLongTransaction(t *testing.T) {
	const n = 1500
	for _, end := range []recordbatch.Marker{commits, aborts} {
		for _, tail := range []db.Options{{TailCacheBytes: 1}, {}} {
			t.Run(fmt.Sprintf("commit=%v/tail=%d", end.Commit, tail.TailCacheBytes), func(t *testing.T) {
				h := newAbortHistory(t, tail)
				h.toggle(1, end)
				for range 2 * n {
					h.toggle(2, aborts)
				}
				h.toggle(1, end)
				f := storetype.Fetch{Committed: true}
				reads := 0
				for at := base.Offset(0); at < h.p.LastStable(); reads++ {
					at = h.read(&f, at, 1<<10)
				}
				for at := h.p.LastStable() - 1; at >= 0; at, reads = at-50, reads+1 { // as the console reads
					h.read(&f, at, 1<<10)
				}
				// Without the index, a read decodes n/2 entries on average.
				require.Less(t, h.p.abortedIndex.decoded.Load(), int64(2*n+reads*4*abortedRunEntries))
			})
		}
	}
}

func TestAbortedIndexMatchesHistory(t *testing.T) {
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 21))
		h := newAbortHistory(t, db.Options{TailCacheBytes: 1})
		f := storetype.Fetch{Committed: true}
		for step := range 3000 {
			producer := rng.Int64N(3)
			if rng.IntN(150) == 0 { // long transactions that nest and overlap
				producer = 3 + rng.Int64N(3)
			}
			h.toggle(producer, recordbatch.Marker{Commit: rng.IntN(4) == 0})
			start, stable := h.p.LogStart(), h.p.LastStable()
			if step%10 != 0 || start >= stable {
				continue
			}
			h.read(&f, start+base.Offset(rng.Int64N(int64(stable-start))), 1+rng.IntN(2000))
			switch x := &h.p.abortedIndex; rng.IntN(60) {
			case 0:
				require.NoError(t, h.p.TrimTo(start+(stable-start)/3))
			case 1:
				x.coarsen()
			}
		}
		require.NotZero(t, h.p.abortedIndex.entries, "the index was never used")
	}
}
