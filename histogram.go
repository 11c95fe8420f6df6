package leat

import (
	"math"

	"github.com/leatlog/leat/internal/base"
)

// Histogram is a distribution of values.
type Histogram struct {
	// Count is the number of values and Sum their sum, in the unit of the buckets.
	Count int64
	Sum   float64
	// Buckets are the finite buckets. Each upper bound is twice the previous one.
	Buckets []HistogramBucket
}

// HistogramBucket counts the values up to a bound.
type HistogramBucket struct {
	// UpperBound is the bucket's inclusive upper bound.
	UpperBound float64
	// Count is cumulative, as in Prometheus: it includes all lower buckets.
	Count int64
}

// newHistogram returns a function that builds a Histogram from raw counts. The first bucket ends at
// unit, and values are multiplied by scale.
func newHistogram(unit int64, scale float64) func([base.HistogramBuckets]int64, int64) Histogram {
	return func(counts [base.HistogramBuckets]int64, sum int64) Histogram {
		h := Histogram{Sum: float64(sum) * scale, Buckets: make([]HistogramBucket, base.HistogramBuckets-1)}
		for i, n := range counts {
			h.Count += n
			if i < len(h.Buckets) {
				h.Buckets[i] = HistogramBucket{UpperBound: float64(unit<<i) * scale, Count: h.Count}
			}
		}
		return h
	}
}

// Quantile estimates the q-quantile by linear interpolation within a bucket, so the result is
// accurate to a factor of two. It is capped at the last bucket's upper bound. It returns NaN if the
// histogram is empty or q is not in [0, 1].
func (h Histogram) Quantile(q float64) float64 {
	if h.Count == 0 || !(q >= 0 && q <= 1) {
		return math.NaN()
	}
	rank := q * float64(h.Count)
	var below HistogramBucket // UpperBound 0
	for _, b := range h.Buckets {
		if b.Count > below.Count && float64(b.Count) >= rank {
			within := (rank - float64(below.Count)) / float64(b.Count-below.Count)
			return below.UpperBound + within*(b.UpperBound-below.UpperBound)
		}
		below = b
	}
	return below.UpperBound
}
