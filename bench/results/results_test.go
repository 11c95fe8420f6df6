package main

import (
	"context"
	"encoding/xml"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTableMarkdown(t *testing.T) {
	s := &samples{values: make(map[series][]float64)}
	s.parse(`goos: linux
# warm-up: BenchmarkA/system=leat	1	1e+09 records/s
BenchmarkA/system=leat-2   	  100	 33086 ns/op	 30000 records/s
BenchmarkA/system=leat#01-2   	  100	 33086 ns/op	 10000 records/s
BenchmarkA/system=leat-2   	  100	 33086 ns/op	 2.5e+06 records/s
BenchmarkA/system=kafka-flush	1	7000 records/s
BenchmarkA/system=kafka-flush	1	9000 records/s
BenchmarkA/system=disk	1	15000 records/s
BenchmarkB/system=leat-2 4 1500000 ns/op 0 errors
BenchmarkB/system=kafka 4 6000000 ns/op 2 errors
`)
	all := table{name: "t", rows: []row{
		newRow("a", "A", "records/s", "kafka-flush", "disk", "kafka"),
		newRow("b", "B", "ns/op", "kafka").dividedBy(1e6),
		newRow("c", "B", "errors", "kafka"),
		newRow("d", "B", "errors"),
	}}
	want := `| Workload | leat | Compared with | Ratio (higher is better for leat) |
|---|---|---|---|
| a | 30k (10k to 2.5M) | Kafka with fsync: 8,000 (7,000 to 9,000) | 3.8 |
|  |  | raw disk: 15k | 2.0, inconclusive |
|  |  | Kafka: **failed** |  |
| b | 1.5 | Kafka: 6.0 | 4.0 |
| c | 0 | Kafka: 2.0 |  |
| d | 0 | | |
`
	if got := all.markdown(s); got != want {
		t.Errorf("got\n%s", got)
	}
	if err := s.missing([]table{all}); err == nil || err.Error() != "table t: no records/s for A/system=kafka" {
		t.Errorf("missing: %v", err)
	}
}

func TestHeadlineMarkdown(t *testing.T) {
	s := &samples{values: make(map[series][]float64)}
	s.parse(`BenchmarkA/system=leat 1 400000 records/s 300 p50-us
BenchmarkA/system=kafka 1 560000 records/s 150 p50-us
BenchmarkA/system=kafka-flush 1 200000 records/s 450 p50-us
BenchmarkA/system=jetstream 1 390000 records/s 200 p50-us
BenchmarkA/system=jetstream 1 392000 records/s 800 p50-us
`)
	headline := table{headline: true}
	for _, system := range []string{"kafka", "kafka-flush", "jetstream"} {
		headline.rows = append(headline.rows, throughputHeadline("a", "A", system), latencyHeadline("b", "A", system))
	}
	headline.rows = append(headline.rows, throughputHeadline("c", "A", "jetstream-fsync"))
	want := `| Workload | Peer | leat | Peer's result | leat is |
|---|---|--:|--:|---|
| a | Kafka, no fsync | 400k/s | 560k/s | 1.4 times **slower** |
| b | Kafka, no fsync | 0.30 ms | 0.15 ms | 2.0 times **slower** |
| a | Kafka with fsync | 400k/s | 200k/s | 2.0 times faster |
| b | Kafka with fsync | 0.30 ms | 0.45 ms | 1.5 times faster |
| a | JetStream, no fsync | 400k/s | 390k/s | about as fast |
| b | JetStream, no fsync | 0.30 ms | 0.50 ms | about as fast |
| c | JetStream with fsync | 400k/s | **failed**/s |  |
`
	if got := headline.markdown(s); got != want {
		t.Errorf("got\n%s", got)
	}
}

// TestTablesComparable checks that no ratio divides a rate by a time, and that each headline of speed says whether its one peer fsyncs.
func TestTablesComparable(t *testing.T) {
	for _, table := range tables() {
		for _, r := range table.rows {
			for _, p := range r.peers {
				if p.isRate() != r.leat.isRate() {
					t.Errorf("%s compares %s with %s", r.label, r.leat.unit, p.unit)
				}
			}
			if table.headline && r.leat.unit != diskSpace && (len(r.peers) != 1 || !strings.Contains(r.peers[0].label, "fsync")) {
				t.Errorf("the headline %s has the peers %v", r.label, r.peers)
			}
		}
	}
}

func TestFigure(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 0.00337: "0.0034", 0.1: "0.10", 0.996: "1.0", 2: "2.0", 9.96: "10", 43.6: "44", 116: "120", 996: "1,000",
		8273: "8,300", 9960: "10k", 782_000: "780k", 996_000: "1.0M", 6_210_000: "6.2M", 38_100_000: "38M",
	} {
		if got := figure(v); got != want {
			t.Errorf("figure(%v) = %q, want %q", v, got, want)
		}
	}
}

func TestChart(t *testing.T) {
	s := &samples{values: make(map[series][]float64)}
	s.parse("BenchmarkA/system=leat 1 1000 records/s\nBenchmarkA/system=disk 1 2000 records/s\n")
	var image struct {
		Texts []string `xml:"text"`
		Rects []struct {
			Width int `xml:"width,attr"`
		} `xml:"rect"`
	}
	if err := xml.Unmarshal([]byte(chart([]row{newRow("a & b", "A", rate, "disk", "kafka")}, s)), &image); err != nil {
		t.Fatal(err)
	}
	if want := []string{"a & b", "leat", "1,000", "raw disk", "2,000", "Kafka", "failed"}; !slices.Equal(image.Texts[1:], want) {
		t.Errorf("the texts are %q", image.Texts)
	}
	if bars := image.Rects[1:]; bars[0].Width != longestBar/2 || bars[1].Width != longestBar || bars[2].Width != 0 {
		t.Errorf("the bars are %v", bars)
	}
}

func TestLatencyChart(t *testing.T) {
	s := &samples{values: make(map[series][]float64)}
	s.parse(`BenchmarkEndToEnd/rate=1000/size=1KiB/system=leat 1 100 p50-us 10000 p99-us
BenchmarkEndToEnd/rate=120000/size=1KiB/system=leat 1 1000 p50-us 5e6 p99-us
BenchmarkEndToEnd/rate=120000/size=1KiB/system=jetstream 1 2e5 p50-us 4e5 p99-us`)
	if text := (table{rows: latencyRows()}).markdown(s); strings.Count(text, "| overloaded |") != 2 {
		t.Errorf("the table is\n%s", text)
	}
	var image struct {
		Curves []struct {
			Points string `xml:"points,attr"`
		} `xml:"g>polyline"`
	}
	if err := xml.Unmarshal([]byte(latencyChart(s)), &image); err != nil {
		t.Fatal(err)
	}
	if c := image.Curves; len(c) != 8 || c[0].Points != "42,240 297,180" || c[3].Points != "" || c[1].Points != "" || c[4].Points != "42,120 297,0" {
		t.Errorf("the curves are %q", c)
	}
}

// TestPagesHaveEveryBlock checks the markers of the real pages, and that only the text between them
// is replaced.
func TestPagesHaveEveryBlock(t *testing.T) {
	blocks := map[string]string{"machine": "new machine\n"}
	for _, table := range tables() {
		blocks[table.name] = "new " + table.name + "\n"
	}
	var all string
	for _, path := range pages {
		page, err := os.ReadFile(filepath.Join("..", path))
		if err != nil {
			t.Fatal(err)
		}
		all += string(page)
	}
	got, err := replaceBlocks(all, blocks)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range blocks {
		if n := strings.Count(got, "\n\n"+text+"\n<!-- end -->"); n != 1 {
			t.Errorf("block %s occurs %d times", name, n)
		}
	}
	if block.ReplaceAllString(got, "") != block.ReplaceAllString(all, "") {
		t.Error("text outside the blocks changed")
	}
	if _, err := replaceBlocks(all, nil); err == nil {
		t.Error("an unknown block was accepted")
	}
}

// fakeRunner returns a runner whose benchmark binary is a shell script.
func fakeRunner(t *testing.T, script string, w workload) runner {
	r := runner{samples: t.TempDir(), scratch: t.TempDir()}
	if err := errors.Join(os.WriteFile(filepath.Join(r.scratch, "bench.test"), []byte("#!/bin/sh\n"+script), 0o755), r.reset([]workload{w})); err != nil {
		t.Fatal(err)
	}
	return r
}

// TestRunAlternatesAndSurvivesFailure uses a script that reports the number of its call, and that
// fails in the last round of benchmark C.
func TestRunAlternatesAndSurvivesFailure(t *testing.T) {
	w := workload{name: "s/w", rounds: 2, warmUp: true, benchtime: "1x", benchmarks: []string{"A", "B", "C"}}
	r := fakeRunner(t, `echo >>"$0.calls"; n=$(wc -l <"$0.calls"); touch "$TMPDIR/data"
echo "$(echo "$4" | tr -d '^$') 1 $n call"; [ $n != 7 ]`, w)
	if err := r.run(t.Context(), w); err == nil {
		t.Error("the failure was not reported")
	}
	s, err := loadSamples(r.samples, []workload{w, {name: "s/other", wire: "-only idle"}})
	if err != nil {
		t.Fatal(err)
	}
	// The order is A B C (discarded), B C A, C A B.
	if want := map[series][]float64{{"A", "call"}: {6, 8}, {"B", "call"}: {4, 9}}; !maps.EqualFunc(s.values, want, slices.Equal) {
		t.Errorf("samples are %v, want %v", s.values, want)
	}
	if !slices.Equal(s.failed, []string{"s/w"}) || !slices.Equal(s.notRun, []string{"s/other"}) {
		t.Errorf("failed: %v; not run: %v", s.failed, s.notRun)
	}
	if left, err := filepath.Glob(filepath.Join(r.scratch, "leat-data-*")); err != nil || len(left) > 0 {
		t.Errorf("data left behind: %v, %v", left, err)
	}

	if err := r.reset([]workload{w}); err != nil {
		t.Fatal(err)
	}
	if s, err := loadSamples(r.samples, []workload{w}); err != nil || len(s.values) > 0 {
		t.Errorf("after reset: %v, %v", s, err)
	}
}

func TestRunTimesOut(t *testing.T) {
	w := workload{name: "s/w", rounds: 1, benchtime: "1x", benchmarks: []string{"A"}}
	r := fakeRunner(t, "sleep 1000", w)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := r.run(ctx, w); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// TestWorkloadSettings checks what -short overrides, and that no two workloads share a job's files.
func TestWorkloadSettings(t *testing.T) {
	seen := make(map[string]bool)
	for _, w := range workloads() {
		if w.rounds < 1 || len(w.benchmarks) > 0 && !regexp.MustCompile(`^\d+(x|s|ms)$`).MatchString(w.benchtime) {
			t.Errorf("%s: %d rounds of %q", w.name, w.rounds, w.benchtime)
		}
		for _, job := range w.jobs() {
			if seen[job] {
				t.Errorf("%s runs twice", job)
			}
			seen[job] = true
		}
	}
}
