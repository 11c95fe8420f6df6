package store

import (
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
)

func TestEpochEnd(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p, err := s.Partition(1)
	require.NoError(t, err)
	check := func(epoch, wantEpoch base.LeaderEpoch, wantEnd base.Offset) {
		t.Helper()
		at, end, err := p.EpochEnd(epoch)
		require.NoError(t, err)
		require.Equal(t, wantEpoch, at)
		require.Equal(t, wantEnd, end)
	}
	check(-1, -1, -1)
	check(0, 0, 0)
	for _, epoch := range []base.LeaderEpoch{2, 2, 5, 5, 5, 9} {
		a := sealed(t, -1, -1, -1, 1, "a", "b", "c")
		a.Epoch = epoch
		appendTo(t, p, a)
	}
	check(-1, -1, -1)
	check(1, 1, 0)
	check(2, 2, 6)
	check(4, 2, 6)
	check(5, 5, 15)
	check(8, 5, 15)
	check(9, 9, 18)
	check(100, 9, 18)
	require.NoError(t, p.TrimTo(7)) // within the first batch of epoch 5
	check(2, 2, 7)
	check(5, 5, 15)
	require.NoError(t, p.TrimTo(15))
	check(5, 5, 15)
	require.NoError(t, p.TrimTo(18))
	check(5, 5, 18)
	check(9, 9, 18)
}

// A compacted partition can span more offsets than a 32-bit int counts.
func TestSearchesSpanBillionsOfOffsets(t *testing.T) {
	const span = 1 << 30
	p, err := openMem(t, db.NewMemFS()).Partition(1)
	require.NoError(t, err)
	for n := range 9 {
		b := sealed(t, -1, -1, -1, int64(100*n), "v").Batch
		binary.BigEndian.PutUint32(b[23:], span-1) // the last offset delta
		binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
		a := toAppend(t, b)
		a.Epoch = base.LeaderEpoch(n)
		appendTo(t, p, a)
	}
	_, end, err := p.EpochEnd(5)
	require.NoError(t, err)
	require.Equal(t, base.Offset(6*span), end)
	at, _, err := p.OffsetForTime(0, 650)
	require.NoError(t, err)
	require.Equal(t, base.Offset(7*span), at)
}
