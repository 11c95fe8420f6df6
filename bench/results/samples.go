package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The suffixes of a job's files.
const (
	partial     = ".partial" // samples of a job that has not finished, or has failed
	complete    = ".txt"     // samples of a job whose rounds all succeeded
	diagnostics = ".log"     // standard error, and the output of the warm-up round
)

// samplePath returns the path of a job's files, without the suffix.
func samplePath(dir, job string) string { return filepath.Join(dir, strings.ReplaceAll(job, "/", "_")) }

// series names one metric of one benchmark.
type series struct{ benchmark, unit string }

// isRate reports whether more is better. Every other unit is a time, a size or a count of errors.
func (s series) isRate() bool { return strings.HasSuffix(s.unit, "/s") }

// samples holds the saved measurements.
type samples struct {
	values map[series][]float64
	failed []string // workloads with a job that did not succeed
	notRun []string // workloads with a job that has no file
}

// loadSamples reads the complete files of the workloads.
func loadSamples(dir string, workloads []workload) (*samples, error) {
	s := &samples{values: make(map[series][]float64)}
	for _, w := range workloads {
		for _, job := range w.jobs() {
			text, err := os.ReadFile(samplePath(dir, job) + complete)
			if err == nil {
				s.parse(string(text))
			} else if !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			} else if _, err := os.Stat(samplePath(dir, job) + partial); err == nil {
				s.failed = append(s.failed, w.name)
			} else {
				s.notRun = append(s.notRun, w.name)
			}
		}
	}
	s.failed, s.notRun = slices.Compact(s.failed), slices.Compact(s.notRun)
	return s, nil
}

// resultLine matches a name, the optional suffixes for a repeated name and for GOMAXPROCS, the iterations, and value-unit pairs.
var resultLine = regexp.MustCompile(`(?m)^Benchmark(\S+?)(?:#\d+)?(?:-\d+)?[ \t]+\d+[ \t]+(.+)$`)

// parse adds the results in text, which is in Go's benchmark format.
func (s *samples) parse(text string) {
	for _, m := range resultLine.FindAllStringSubmatch(text, -1) {
		for f := strings.Fields(m[2]); len(f) >= 2; f = f[2:] {
			if v, err := strconv.ParseFloat(f[0], 64); err == nil {
				key := series{m[1], f[1]}
				s.values[key] = append(s.values[key], v)
			}
		}
	}
}

// overloadedMillis is the median p50 above which a system has not kept up with a fixed rate: a tenth of a run.
const overloadedMillis = 100

// overloaded reports whether the latency of a benchmark at a fixed rate only shows the length of its run.
func (s *samples) overloaded(benchmark string) bool {
	_, ms := summarize(s.values[series{benchmark, "p50-us"}], 1e3, false)
	return strings.HasPrefix(benchmark, "EndToEnd") && ms > overloadedMillis
}

// failures returns an error that names the failed workloads, or nil.
func (s *samples) failures() error {
	if len(s.failed) == 0 {
		return nil
	}
	return fmt.Errorf("workloads failed; rerun them with -only '^(%s)$'", strings.Join(s.failed, "|"))
}

// missing returns an error for each series that the tables show and that has no samples.
func (s *samples) missing(tables []table) (err error) {
	for _, t := range tables {
		for _, r := range t.rows {
			for _, p := range append([]peer{{series: r.leat}}, r.peers...) {
				if len(s.values[p.series]) == 0 {
					err = errors.Join(err, fmt.Errorf("table %s: no %s for %s", t.name, p.unit, p.benchmark))
				}
			}
		}
	}
	return err
}
