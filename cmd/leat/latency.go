package main

import (
	"math"
	"math/bits"
	"sync"
	"time"
)

// latencies is a histogram whose buckets are at most 1/64 of their value wide. It is safe for
// concurrent use. The zero value is empty.
type latencies struct {
	mu     sync.Mutex
	counts [(64 - latencyBits + 1) << latencyBits]int64
	n      int64
	max    time.Duration
}

// latencyBits is the number of bits after the leading one that distinguish buckets.
const latencyBits = 6

// bucketOf returns the bucket of d.
func bucketOf(d time.Duration) int {
	v := uint64(max(d, 0))
	exp := bits.Len64(v) - 1 - latencyBits // low bits that the bucket discards
	if exp <= 0 {
		return int(v)
	}
	return exp<<latencyBits + int(v>>exp)
}

// upperBound returns the largest duration of a bucket.
func upperBound(bucket int) time.Duration {
	exp := bucket>>latencyBits - 1
	if exp <= 0 {
		return time.Duration(bucket)
	}
	first := uint64(bucket - exp<<latencyBits)
	return time.Duration(min((first+1)<<exp-1, math.MaxInt64))
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts[bucketOf(d)]++
	l.n++
	l.max = max(l.max, d)
}

// quantile returns the q-quantile, overestimated by at most 1/64, or 0 if the histogram is empty.
func (l *latencies) quantile(q float64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	want := int64(math.Ceil(q * float64(l.n)))
	var seen int64
	for i, c := range l.counts {
		if seen += c; c > 0 && seen >= want {
			return min(upperBound(i), l.max)
		}
	}
	return 0
}

func (l *latencies) largest() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.max
}
