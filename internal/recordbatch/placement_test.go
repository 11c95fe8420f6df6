package recordbatch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKeyPartitionMatchesKafka(t *testing.T) {
	// The hashes that Kafka's clients compute for these keys (Utils.murmur2).
	for key, want := range map[string]int32{
		"21":                         -973932308,
		"foobar":                     -790332482,
		"a-little-bit-long-string":   -985981536,
		"a-little-bit-longer-string": -1486304829,
		"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8": -58897971,
		"abc": 479470107,
	} {
		require.Equal(t, want, int32(murmur2([]byte(key))), key)
	}
	require.Equal(t, int32(-1), KeyPartition(nil, 6))
	require.Equal(t, int32(0), KeyPartition([]byte{}, 1), "an empty key is a key")
}
