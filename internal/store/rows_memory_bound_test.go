package store

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/alloctest"
)

// compressedAppends returns n copies of a batch of identical records.
func compressedAppends(t *testing.T, p *Partition, codec recordbatch.Codec, n, records int, value []byte) (all []*storetype.Append) {
	var b recordbatch.Builder
	for range records {
		require.NoError(t, b.Append(1, []byte{}, value, nil))
	}
	batch, err := b.Finish(recordbatch.FinishOptions{Codec: codec, ProducerID: -1})
	require.NoError(t, err)
	h, err := recordbatch.ParseHeader(batch)
	require.NoError(t, err)
	for range n {
		all = append(all, &storetype.Append{Partition: p, Batch: bytes.Clone(batch), Header: h})
	}
	return all
}

func TestRowsDecompressOneBatchAtATime(t *testing.T) {
	const size = 256 << 10
	buffers := runtime.GOMAXPROCS(0) + 1
	for codec := recordbatch.Gzip; codec <= recordbatch.Zstd; codec++ {
		s := openMem(t, db.NewMemFS())
		s.rows.bytesMax = size + size/2
		p := tables(t, s, 1)[0]
		require.NoError(t, s.Append(compressedAppends(t, p, codec, buffers, 1, make([]byte, size)), storetype.AppendHooks{})) // sizes the buffers
		all := compressedAppends(t, p, codec, 200, 1, make([]byte, size))
		allocated := alloctest.Of(func() { require.NoError(t, s.Append(all, storetype.AppendHooks{})) })
		require.Less(t, allocated, uint64(len(all)*size/2), codec)
		require.NoError(t, all[0].Err)
		require.ErrorIs(t, all[1].Err, recordbatch.ErrTooLarge)
	}
}

func TestRowsLimitCountsEmptyRecords(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	s.rows.bytesMax = 10_000
	all := compressedAppends(t, tables(t, s, 1)[0], recordbatch.Zstd, 1, 1000, nil)
	require.NoError(t, s.Append(all, storetype.AppendHooks{}))
	require.ErrorIs(t, all[0].Err, recordbatch.ErrTooLarge)
}

func TestRowsPageCountsKeys(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	for n := range 4 {
		appendTo(t, p, keyed(t, recordbatch.FinishOptions{ProducerID: -1}, 1, keyValue{key: fmt.Sprintf("%*d", rowsPageBytes, n), value: "v"}))
	}
	v := s.RowView()
	defer v.Close()
	page, next, err := v.page(p, nil, storedRange(storetype.KeyRange{}, p.id), rowsPage)
	require.NoError(t, err)
	require.Equal(t, 1, len(page))
	require.False(t, next.Empty())
}
