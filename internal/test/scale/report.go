//go:build unix

package main

import (
	"errors"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/base/openfiles"
)

// The targets.
const (
	// heapBytesPerTiB also applies to smaller stores as a whole.
	heapBytesPerTiB = 64 << 20
	// compactedMax bounds the bytes that compactions write, batches and keys, per byte of batches.
	// Above 1 TiB, where keys pass through more levels, compactedLargeMax does.
	compactedMax, compactedLargeMax = 3, 3.3
	// largeWrittenMax bounds all bytes written per byte of large batches.
	largeWrittenMax = 1.05
	// diskMax bounds the size of the files per byte of batches, without diskBytesPerBatch for its keys.
	diskMax, diskBytesPerBatch = 1.25, 100
)

func (r result) writtenTotal() (sum float64) {
	for _, n := range r.written {
		sum += n
	}
	return sum
}

// check returns the targets that a result misses.
func check(w *workload, r result) error {
	var missed []error
	atMost := func(what string, got, limit float64) {
		if got > limit {
			missed = append(missed, fmt.Errorf("%s batches at %s: %s is %.2f, above %.2f", w.name, bytesize.Format(r.size), what, got, limit))
		}
	}
	atMost("heap in MiB", float64(r.heapBytes)/(1<<20), heapBytesPerTiB/(1<<20)*max(1, float64(r.size)/(1<<40)))
	atMost("the number of open files", float64(r.openFiles), float64(openfiles.Reserved()))
	atMost("disk space per byte", r.disk, diskMax+diskBytesPerBatch/float64(w.batchBytes))
	compacted := float64(compactedMax)
	if r.size > 1<<40 {
		compacted = compactedLargeMax
	}
	atMost("write amplification of compactions", r.written[toRewrite]+r.written[toKeys], compacted)
	if w.name == "large" {
		atMost("write amplification", r.writtenTotal(), largeWrittenMax)
	}
	return errors.Join(missed...)
}

// report prints one column for each size, and their ratio.
func report(out io.Writer, w *workload, results [2]result) error {
	units := "real units"
	if !w.real() {
		units = fmt.Sprintf("model of 1/%d of them; * is multiplied by %[1]d", w.share())
	}
	t := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintf(t, "\n%s batches of %s in %d partitions (%s)\n", w.name, bytesize.Format(int64(w.batchBytes)), w.partitions, units)
	fmt.Fprintf(t, "stored\t%s\t%s\tratio\n", bytesize.Format(results[0].size), bytesize.Format(results[1].size))
	row := func(name string, decimals int, of func(result) float64) {
		a, b, ratio := of(results[0]), of(results[1]), "-"
		if a > 0 {
			ratio = fmt.Sprintf("%.2f", b/a)
		}
		fmt.Fprintf(t, "%s\t%.*f\t%.*f\t%s\n", name, decimals, a, decimals, b, ratio)
	}
	scaled := func(name string, decimals int, of func(result) float64) {
		if !w.real() {
			name += " *"
		}
		row(name, decimals, of)
	}
	scaled("heap, MiB", 1, func(r result) float64 { return float64(r.heapBytes) / (1 << 20) })
	scaled("Open, ms", 0, func(r result) float64 { return r.open.wall * 1e3 })
	scaled("Open, CPU ms", 0, func(r result) float64 { return r.open.cpu * 1e3 })
	scaled("first use of all partitions, CPU ms", 0, func(r result) float64 { return r.load.cpu * 1e3 })
	scaled("files", 0, func(r result) float64 { return float64(r.files) })
	scaled("open files, peak", 0, func(r result) float64 { return float64(r.openFiles) })
	scaled("blob references", 0, func(r result) float64 { return float64(r.references) })
	row("disk space per byte", 2, func(r result) float64 { return r.disk })
	row("bytes written per byte", 2, result.writtenTotal)
	for i, name := range [purposes]string{"write-ahead log", "value log", "flushes", "compactions: batches", "compactions: keys and index", "manifest"} {
		row("  "+name, 2, func(r result) float64 { return r.written[i] })
	}
	rate := func(name string, of func(result) cost) {
		row(name+", batches/s", 0, func(r result) float64 { return 1 / of(r).wall })
		row(name+", batches per CPU second", 0, func(r result) float64 { return 1 / of(r).cpu })
	}
	rate("produce", func(r result) cost { return r.produce })
	rate("consume", func(r result) cost { return r.consume })
	rate("consume again", func(r result) cost { return r.consumeAgain })
	return t.Flush()
}
