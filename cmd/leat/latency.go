package main

import (
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// latencies is a histogram with two significant digits. It is safe for concurrent use.
type latencies struct {
	mu     sync.Mutex
	counts *hdrhistogram.Histogram
	max    time.Duration // exact, unlike counts.Max
}

func newLatencies() *latencies { return &latencies{counts: hdrhistogram.New(1, math.MaxInt64, 2)} }

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.counts.RecordValue(int64(max(d, 0))) // the range covers every such value
	l.max = max(l.max, d)
}

// percentile returns a percentile, overestimated by less than 1%, or 0 if the histogram is empty.
func (l *latencies) percentile(p float64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return min(time.Duration(l.counts.ValueAtPercentile(p)), l.max)
}
