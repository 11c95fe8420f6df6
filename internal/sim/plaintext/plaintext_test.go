package plaintext

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/stretchr/testify/require"
)

func TestSearchFindsTextInEachCompressedBlock(t *testing.T) {
	value := func(i int) []byte { return fmt.Appendf(nil, "the value of the row with the number %d.", i) }
	for _, profile := range []*block.CompressionProfile{block.SnappyCompression, block.MinLZCompression, block.ZstdCompression} {
		var out objstorage.MemObj
		w := sstable.NewWriter(&out, sstable.WriterOptions{Compression: profile, TableFormat: sstable.TableFormatMax})
		for i := range 1000 {
			require.NoError(t, w.Set(fmt.Appendf(nil, "%04d", i), value(i)))
		}
		require.NoError(t, w.Close())
		file := out.Data()
		for _, i := range []int{7, 500, 999} {
			require.False(t, bytes.Contains(file, value(i)), profile.Name)
			require.True(t, bytes.Contains(Of(file), value(i)), profile.Name)

			damaged := bytes.Clone(file)
			damaged[Locate(file, value(i))] ^= 1
			require.False(t, Contains(damaged, value(i)), profile.Name)
		}
		require.True(t, Contains(file[:len(file)/2], value(7)), "an incomplete file")
		require.False(t, Contains(file, value(1000)))
	}
}
