package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
)

// batchOffsets reads like a Kafka client, which advances only past the batches that it gets. It returns their base offsets.
func batchOffsets(t *testing.T, p *Partition, f *storetype.Fetch, maxBytes int) (offsets []base.Offset) {
	t.Helper()
	for from := base.Offset(0); ; {
		require.NoError(t, p.Read(f, from, maxBytes))
		require.Empty(t, f.Aborted)
		if len(f.Batches) == 0 {
			return offsets
		}
		bytes := 0
		for _, b := range f.Batches {
			h, err := recordbatch.Verify(b)
			require.NoError(t, err)
			offsets = append(offsets, h.BaseOffset)
			from = h.NextOffset()
			bytes += len(b)
		}
		require.Equal(t, bytes, f.Bytes)
	}
}

func TestReadUncommittedShowsOnlyCommittedUpdates(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	loser, winner := recordbatch.UpdateProducerID(1), recordbatch.UpdateProducerID(2)
	const openClient, abortedClient = 1, 2
	check := func(end base.Offset, want ...base.Offset) {
		t.Helper()
		for range 2 { // from the tail cache, and from disk
			for _, maxBytes := range []int{1, 1 << 20} {
				var f storetype.Fetch
				require.Equal(t, want, batchOffsets(t, p, &f, maxBytes))
				require.Equal(t, end, f.HighWatermark, "where the reader continues")
				require.Equal(t, end, p.ReadableEnd(false))
				require.Len(t, batchOffsets(t, p, &storetype.Fetch{Raw: true}, maxBytes), int(p.HighWatermark()))
			}
			s, p = reopen(t, s, 1)
		}
	}
	x := keyValue{"k", "v", 0}
	for _, producer := range []int64{openClient, abortedClient, loser, winner} {
		appendTo(t, p, inTransaction(t, p, producer, 0, 0, x))
	}
	appendTo(t, p, marker(t, p, abortedClient, 0, aborts))
	check(2, 0, 1)

	var f storetype.Fetch
	require.NoError(t, p.Read(&f, 3, 1<<20))
	require.Empty(t, f.Batches)
	require.EqualValues(t, 3, f.HighWatermark, "a reader that has started behind an open Update stays there")

	appendTo(t, p, marker(t, p, loser, 0, aborts))
	check(3, 0, 1)
	appendTo(t, p, marker(t, p, winner, 0, commits))
	appendTo(t, p, inTransaction(t, p, loser, 1, 0, x))
	appendTo(t, p, marker(t, p, loser, 1, aborts))
	appendTo(t, p, inTransaction(t, p, loser, 2, 0, x))
	appendTo(t, p, marker(t, p, loser, 2, commits))
	check(11, 0, 1, 3, 4, 5, 6, 8, 9, 10)

	n, _, err := p.CountRecords(0, 11, false)
	require.NoError(t, err)
	require.EqualValues(t, 4, n)
	require.NoError(t, s.Close())
}
