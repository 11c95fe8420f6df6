package recordbatch

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/alloctest"
)

func TestZstdEncoderMemory(t *testing.T) {
	const bound = 8 << 20
	src := bytes.Repeat([]byte("value"), 200_000)
	require.Less(t, alloctest.Least(bound, func() {
		_, err := new(Compressor).compress(nil, src, Zstd, 0)
		require.NoError(t, err)
	}), uint64(bound))
}
