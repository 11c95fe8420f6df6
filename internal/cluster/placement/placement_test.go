package placement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFirstSkipsOverloadedShards(t *testing.T) {
	const gib = 1 << 30
	for name, tt := range map[string]struct {
		shards      []Load
		limit, want int
	}{
		"no shard yet":        {nil, 12, 0},
		"small but heaviest":  {[]Load{{Partitions: 100, Bytes: 3 * gib}, {}}, 12, 0},
		"many bytes":          {[]Load{{Partitions: 1, Bytes: 5 * gib}, {}}, 12, 1},
		"many partitions":     {[]Load{{Partitions: 140}}, 12, 1},
		"all equally large":   {[]Load{{Partitions: 500, Bytes: 100 * gib}, {Partitions: 500, Bytes: 100 * gib}}, 2, 0},
		"the only one":        {[]Load{{Partitions: 5000, Bytes: 100 * gib}}, 1, 0},
		"unusable":            {[]Load{{Unusable: true}, {}}, 2, 1},
		"all unusable, limit": {[]Load{{Unusable: true}}, 1, -1},
	} {
		require.Equal(t, tt.want, First(tt.shards, tt.limit), name)
	}
}
