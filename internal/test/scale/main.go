//go:build unix

// Command scale measures what grows with the amount that a store holds, and exits with status 1 if a
// counted target is missed. Times are printed, but never checked. bench/README.md explains the model,
// and bench/RESULTS.md has its figures.
//
//	scale                      as if 1 and 10 TiB, with shrunk units
//	scale -size 1TiB           as if 0.1 and 1 TiB
//	scale -real -size 30GiB    1 and 30 GiB, with real units and fsync
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"

	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/store/tuning"
)

// The model stores one of eight parts of the partitions. Small batches keep their size, because their keys
// do, and Pebble's units shrink. Large batches shrink with the value log, and Pebble keeps its units.
var (
	smallModel = tuning.Shrink{Share: 8, Tables: 256}
	largeModel = tuning.Shrink{Share: 8, Values: 2048}
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func run() error {
	var (
		sizeFlag   = flag.String("size", "10TiB", "bytes of batches at the second measurement")
		realUnits  = flag.Bool("real", false, "use real units and fsync, and measure first at 1 GiB")
		only       = flag.String("only", "", "run only the workload with small or with large batches")
		smallBytes = flag.Int("small", 1<<10, "bytes of a small batch, from 100 to 1024 unless -real is set")
		partitions = flag.Int("partitions", 500, "number of partitions")
		paced      = flag.Bool("paced", true, "let compactions keep up with the writes, unless -real is set")
		dir        = flag.String("dir", os.TempDir(), "directory for temporary data")
	)
	flag.Parse()
	size, err := bytesize.Parse(*sizeFlag)
	switch {
	case err != nil:
		return fmt.Errorf("-size: %w", err)
	case size < 64<<20 || size < 2<<30 && !*realUnits:
		return errors.New("-size must be at least 2GiB, or 64MiB with -real")
	case *only != "" && *only != "small" && *only != "large":
		return errors.New("-only must be small or large")
	case *smallBytes < 100 || *smallBytes >= 8<<10 || *smallBytes > 1<<10 && !*realUnits:
		return errors.New("-small must be from 100 to 1024, or below 8192 with -real")
	case *partitions < 1:
		return errors.New("-partitions must be positive")
	}
	var missed []error
	for _, w := range []workload{
		{name: "large", batchBytes: 256 << 10, commitBatches: 16, shrink: largeModel},
		{name: "small", batchBytes: *smallBytes, commitBatches: 8, shrink: smallModel},
	} {
		if *only != "" && *only != w.name {
			continue
		}
		w.partitions, w.sizes, w.paced = *partitions, [2]int64{size / 10, size}, *paced
		if *realUnits {
			w.shrink, w.sizes[0], w.paced = tuning.Shrink{}, min(1<<30, size/2), false
			w.commitBatches = max(w.commitBatches, (512<<10)/w.batchBytes)
		}
		results, err := w.run(*dir)
		if err != nil {
			return fmt.Errorf("%s batches: %w", w.name, err)
		}
		if err := report(os.Stdout, &w, results); err != nil {
			return err
		}
		for _, r := range results {
			missed = append(missed, check(&w, r))
		}
	}
	return errors.Join(missed...)
}
