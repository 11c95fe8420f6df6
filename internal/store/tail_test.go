package store

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// TestTailSharesProposalBuffer reads a replicated partition from the tail cache. A large batch is
// cached in its proposal buffer, and readers share one copy stamped with its offset.
func TestTailSharesProposalBuffer(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	r.create(7)
	p := r.partition(7)
	r.mustAppend(7, "small")
	large := sealed(t, -1, -1, -1, r.now, strings.Repeat("l", keepProposedBytes))
	proposed := bytes.Clone(large.Batch)
	at, _, err := r.append(7, large)
	require.NoError(t, err)
	require.Equal(t, base.Offset(1), at)
	require.False(t, p.tail.batches[0].proposed, "a small batch is copied immediately")
	require.True(t, p.tail.batches[1].proposed)
	require.Same(t, &large.Batch[0], &p.tail.batches[1].bytes[0])
	r.mustAppend(7, "behind")

	read := func(from base.Offset) [][]byte {
		var f storetype.Fetch
		require.NoError(t, p.Read(&f, from, 1<<20))
		for i, b := range f.Batches {
			h, _, err := decodeBatch(b)
			require.NoError(t, err)
			require.Equal(t, from+base.Offset(i), h.BaseOffset)
			require.Equal(t, base.LeaderEpoch(1), h.LeaderEpoch)
		}
		return f.Batches
	}
	first, second := read(0), read(1)
	require.Len(t, first, 3)
	require.Len(t, second, 2)
	require.Same(t, &first[1][0], &second[0][0], "one copy for all readers")
	require.False(t, p.tail.batches[1].proposed, "the proposal buffer is released")
	require.Equal(t, proposed, large.Batch)
	require.NoError(t, p.valid())
}
