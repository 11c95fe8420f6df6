package base

import (
	"math/bits"
	"sync/atomic"
)

// HistogramBuckets is the number of buckets in a Histogram. The last bucket has no upper bound.
const HistogramBuckets = 24

// Histogram counts values in exponential buckets, each with twice the upper bound of the previous
// bucket. It is safe for concurrent use. Observe costs two atomic additions.
type Histogram struct {
	counts [HistogramBuckets]atomic.Int64
	sum    atomic.Int64
}

// Observe records a value. unit is the upper bound of the first bucket; it must be at least 1, and
// the same in every call. A negative value counts as 0.
func (h *Histogram) Observe(v, unit int64) {
	v = max(v, 0)
	i := 0
	if v > unit {
		i = min(bits.Len64(uint64((v-1)/unit)), HistogramBuckets-1)
	}
	h.counts[i].Add(1)
	h.sum.Add(v)
}

// Read returns the count of each bucket and the sum of all values. It is not atomic: a concurrent
// observation may appear in only one of the two results.
func (h *Histogram) Read() (counts [HistogramBuckets]int64, sum int64) {
	for i := range h.counts {
		counts[i] = h.counts[i].Load()
	}
	return counts, h.sum.Load()
}
