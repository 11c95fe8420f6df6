package leat

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestHistogram(t *testing.T) {
	var b base.Histogram
	h := newHistogram(10, 0.5)(b.Read())
	require.True(t, math.IsNaN(h.Quantile(0.5)))
	for _, v := range []int64{5, 10, 11, 20, 1 << 60} {
		b.Observe(v, 10)
	}
	h = newHistogram(10, 0.5)(b.Read())
	require.Equal(t, int64(5), h.Count)
	require.Len(t, h.Buckets, base.HistogramBuckets-1)
	require.Equal(t, []HistogramBucket{{5, 2}, {10, 4}, {20, 4}}, h.Buckets[:3])
	require.Equal(t, 0.5*(5+10+11+20+1<<60), h.Sum)
	require.InDelta(t, 0, h.Quantile(0), 0)
	require.InDelta(t, 5, h.Quantile(0.4), 1e-9)
	require.InDelta(t, 7.5, h.Quantile(0.6), 1e-9)
	require.InDelta(t, 10, h.Quantile(0.8), 1e-9)
	require.Equal(t, h.Buckets[len(h.Buckets)-1].UpperBound, h.Quantile(1))
	require.True(t, math.IsNaN(h.Quantile(1.1)))
	require.True(t, math.IsNaN(h.Quantile(math.NaN())))
}
