package bytesize_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/bytesize"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]int64{"0": 0, "1048576": 1 << 20, " 64 MiB ": 64 << 20, "10MB": 10e6, "3kB": 3000, "7B": 7} {
		n, err := bytesize.Parse(text)
		require.NoError(t, err, text)
		require.Equal(t, want, n, text)
	}
	for _, text := range []string{"", "MiB", "1.5MiB", "-1", "9999999TiB", "1 XB"} {
		_, err := bytesize.Parse(text)
		require.Error(t, err, text)
	}
}

func TestExact(t *testing.T) {
	for n, want := range map[int64]string{0: "0", 1: "1", 1000: "1000", 1536: "1536", 2048: "2KiB", 100 << 20: "100MiB", 3 << 40: "3TiB", math.MaxInt64: "9223372036854775807"} {
		require.Equal(t, want, bytesize.Exact(n))
		back, err := bytesize.Parse(want)
		require.NoError(t, err)
		require.Equal(t, n, back)
	}
}

func TestFormat(t *testing.T) {
	for n, want := range map[int64]string{-1: "unknown", 999: "999 B", 1000: "0.98 KiB", 1536: "1.5 KiB", 1 << 20: "1 MiB", 100<<20 + 1<<19 + 1: "101 MiB"} {
		require.Equal(t, want, bytesize.Format(n))
	}
}
