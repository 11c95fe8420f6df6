package main

import (
	"fmt"
	"io"
	"slices"
	"time"
)

// sample is one measurement from one round.
type sample struct {
	bench, system string
	unit          string
	value         float64
	// operations and took are set for rate samples.
	operations int
	took       time.Duration
}

// series identifies a sequence of measurements.
type series struct{ bench, system, unit string }

// results holds the measurements of all rounds except the warm-up.
type results struct {
	out    io.Writer // receives one line per sample, in Go benchmark format
	warmUp bool      // the current round is a warm-up
	series map[series][]float64
}

func newResults(out io.Writer) *results {
	return &results{out: out, series: make(map[series][]float64)}
}

// add records a sample.
func (r *results) add(s sample) {
	note := ""
	if r.warmUp {
		note = "# warming up: "
	} else {
		key := series{s.bench, s.system, s.unit}
		r.series[key] = append(r.series[key], s.value)
	}
	line := fmt.Sprintf("%sBenchmark%s/system=%s\t%d\t", note, s.bench, s.system, max(s.operations, 1))
	if s.operations > 0 {
		line += fmt.Sprintf("%.1f ns/op\t", float64(s.took.Nanoseconds())/float64(s.operations))
	}
	// A failed write does not invalidate the measurement.
	_, _ = fmt.Fprintf(r.out, "%s%.6g %s\n", line, s.value, s.unit)
}

// median returns the median, minimum and maximum of a series. ok is false if the series is empty.
func (r *results) median(bench, system, unit string) (mid, least, most float64, ok bool) {
	v := slices.Sorted(slices.Values(r.series[series{bench, system, unit}]))
	if len(v) == 0 {
		return 0, 0, 0, false
	}
	mid = v[len(v)/2]
	if len(v)%2 == 0 {
		mid = (v[len(v)/2-1] + mid) / 2
	}
	return mid, v[0], v[len(v)-1], true
}
