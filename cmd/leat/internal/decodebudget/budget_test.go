package decodebudget

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzDecodedSize(f *testing.F) {
	f.Add([]byte{12, 0, 0, 0, 1, 1, 0})
	f.Add([]byte{1, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, records []byte) {
		size := decodedSize(records)
		require.Equal(t, len(records) == 0, size == 0)
		require.LessOrEqual(t, size, int64(len(records))*(recordOverhead+headerOverhead+2))
	})
}
