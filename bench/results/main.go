package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"
)

func main() {
	only := flag.String("only", "", "run only the workloads whose name (section/workload) matches this `regexp`")
	renderOnly := flag.Bool("render", false, "run nothing, and rewrite the tables from the saved samples")
	short := flag.Bool("short", false, "run the smallest sizes as a smoke test, and leave the pages unchanged")
	timeout := flag.Duration("timeout", 2*time.Hour, "limit for all workloads together, excluding compilation")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	r := runner{samples: "samples", short: *short}
	if *short {
		r.samples = filepath.Join(r.samples, "short")
	}
	var err error
	if !*renderOnly {
		err = measure(ctx, r, *only, *timeout)
	}
	if err == nil {
		err = publish(r.samples, *short)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "results:", err)
		os.Exit(1)
	}
}

// measure builds the benchmarks and runs the workloads that match only. A failed workload is not an
// error here: it leaves no samples, which publish reports.
func measure(ctx context.Context, r runner, only string, timeout time.Duration) (err error) {
	filter, err := regexp.Compile(only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	selected := slices.DeleteFunc(workloads(), func(w workload) bool { return !filter.MatchString(w.name) })
	if len(selected) == 0 {
		return fmt.Errorf("-only: no workload matches %q; see results/workloads.go", only)
	}
	r.scratch, err = os.MkdirTemp(os.Getenv("LEAT_BENCH_DIR"), "leat-results-")
	if err != nil {
		return err
	}
	defer func(dir string) { err = errors.Join(err, os.RemoveAll(dir)) }(r.scratch)
	r.scratch, err = filepath.Abs(r.scratch)
	if err != nil {
		return err
	}
	if err := r.build(ctx); err != nil {
		return err
	}
	if err := r.reset(selected); err != nil {
		return err
	}

	limited, cancel := context.WithTimeoutCause(ctx, timeout, errors.New("the run exceeded -timeout"))
	defer cancel()
	report := func(name string, since time.Time) {
		fmt.Printf("%6.1f s  %s\n", time.Since(since).Seconds(), name)
	}
	runStart, sectionStart := time.Now(), time.Now()
	for i, w := range selected {
		start := time.Now()
		if err := r.run(limited, w); err != nil {
			fmt.Printf("FAILED    %s: %v\n", w.name, err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		report(w.name, start)
		if i+1 == len(selected) || selected[i+1].section() != w.section() {
			report("== section "+w.section(), sectionStart)
			sectionStart = time.Now()
		}
	}
	report("== total", runStart)
	return nil
}

// publish rewrites the pages and the charts from the samples in dir, or writes copies to dir if short is set. It
// then returns an error if a figure is missing. Until every workload has been run, it only prints
// the rows that have samples.
func publish(dir string, short bool) error {
	s, err := loadSamples(dir, workloads())
	if err != nil {
		return err
	}
	if len(s.notRun) > 0 {
		for _, t := range tables() {
			t.rows = slices.DeleteFunc(t.rows, func(r row) bool { return len(s.values[r.leat]) == 0 })
			if len(t.rows) > 0 && !t.headline {
				fmt.Printf("\n%s", t.markdown(s))
			}
		}
		fmt.Printf("\nThe pages are unchanged, because these workloads have not been run: %v\n", s.notRun)
		return s.failures()
	}
	machine, err := os.ReadFile(filepath.Join(dir, machineFile))
	if err != nil {
		return err
	}
	blocks := map[string]string{"machine": string(machine)}
	for _, t := range tables() {
		blocks[t.name] = t.markdown(s)
	}
	files := map[string]string{chartFile: chart(chartRows(), s), latencyChartFile: latencyChart(s)}
	for _, path := range pages {
		page, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files[path], err = replaceBlocks(string(page), blocks)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	for path, text := range files {
		if short {
			path = filepath.Join(dir, filepath.Base(path)+".out")
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
		fmt.Println("wrote", path)
	}
	return cmp.Or(s.failures(), s.missing(tables()))
}
