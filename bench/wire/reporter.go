package main

import (
	"fmt"
	"io"
	"time"

	"github.com/leatlog/leat/bench"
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

// reporter prints samples in Go's benchmark format.
type reporter struct {
	out    io.Writer
	warmUp bool  // samples are printed as comments, which readers of the format ignore
	err    error // the first write error
}

// add prints a sample.
func (r *reporter) add(s sample) {
	line := fmt.Sprintf("Benchmark%s/system=%s\t%d\t", s.bench, s.system, max(s.operations, 1))
	if r.warmUp {
		line = "# warm-up: " + line
	}
	if s.operations > 0 {
		line += fmt.Sprintf("%.1f ns/op\t", float64(s.took.Nanoseconds())/float64(s.operations))
	}
	if r.err == nil {
		_, r.err = fmt.Fprintf(r.out, "%s%.6g %s\n", line, s.value, s.unit)
	}
}

// addRate prints the records per second of a measurement.
func (r *reporter) addRate(name, system string, records int, took time.Duration) {
	r.add(sample{bench: name, system: system, value: float64(records) / took.Seconds(), unit: "records/s", operations: records, took: took})
}

// addLatencies prints the median and the 99th percentile.
func (r *reporter) addLatencies(name, system string, l *bench.Latencies) {
	r.add(sample{bench: name, system: system, value: float64(l.Quantile(50).Nanoseconds()) / 1e3, unit: "p50-us"})
	r.add(sample{bench: name, system: system, value: float64(l.Quantile(99).Nanoseconds()) / 1e3, unit: "p99-us"})
}
