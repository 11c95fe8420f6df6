package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// options holds the command-line flags.
type options struct {
	targets   []string
	only      []string
	scenarios []string
	parallel  int
	verbose   bool
	install   bool
	records   int
	interval  time.Duration
}

func main() {
	var o options
	target := flag.String("target", "standalone,logins,cluster,kafka", "comma-separated `targets` to run against")
	only := flag.String("only", "", "comma-separated `clients` to run (default all)")
	scenarios := flag.String("scenarios", "", "comma-separated `scenarios` to run (default all)")
	flag.IntVar(&o.parallel, "parallel", 4, "number of client `programs` to run concurrently")
	flag.BoolVar(&o.verbose, "v", false, "also show the programs' report lines")
	flag.BoolVar(&o.install, "install", false, "install and build the clients, then exit")
	flag.IntVar(&o.records, "failover-records", 400, "`records` that each client sends in failover")
	flag.DurationVar(&o.interval, "failover-interval", 25*time.Millisecond, "`interval` between failover records")
	flag.Parse()
	o.targets, o.only, o.scenarios = list(*target), list(*only), list(*scenarios)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	failures, err := run(ctx, o, &syncWriter{out: os.Stdout})
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if failures > 0 {
		fmt.Printf("%d failed\n", failures)
		os.Exit(1)
	}
	fmt.Println("all ok")
}

func list(s string) []string {
	if s == "" {
		return nil
	}
	return strings.Split(s, ",")
}

func run(ctx context.Context, o options, out io.Writer) (failures int, err error) {
	began := time.Now()
	w, err := newWorkspace(ctx, out)
	if err != nil {
		return 0, err
	}
	selected, err := selectClients(o)
	if err != nil {
		return 0, err
	}
	selected = slices.DeleteFunc(selected, func(c *client) bool {
		return !slices.ContainsFunc(o.targets, func(target string) bool { return c.on(target) != nil })
	})
	if len(selected) == 0 {
		return 0, errors.New("no client runs the selected scenarios on the selected targets")
	}
	if err := buildLeat(w); err != nil {
		return 0, err
	}
	for _, c := range selected {
		if c.prepare != nil {
			if err := c.prepare(w); err != nil {
				return 0, fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}
	fmt.Fprintf(out, "== installed and built: %.1f s\n", time.Since(began).Seconds())
	if o.install {
		return 0, nil
	}
	dir, err := os.MkdirTemp("", "leat-clients-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var results []result
	for _, name := range o.targets {
		var filtered []*client
		for _, c := range selected {
			c = c.on(name)
			if c != nil {
				filtered = append(filtered, c)
			}
		}
		if len(filtered) == 0 {
			continue
		}
		i := slices.IndexFunc(targets, func(t targetKind) bool { return t.name == name })
		t, err := targets[i].create(w, dir)
		if err != nil {
			return 0, err
		}
		fmt.Fprintf(out, "== target %s\n", name)
		of, err := runTarget(ctx, w, o, filtered, t)
		if err != nil {
			return 0, fmt.Errorf("target %s: %w", name, err)
		}
		results = append(results, of...)
	}
	failures, err = writeTable(out, results)
	fmt.Fprintf(out, "== total: %.1f s\n", time.Since(began).Seconds())
	return failures, errors.Join(err, ctx.Err())
}

// runTarget starts a target, runs the clients against it, and stops it.
func runTarget(ctx context.Context, w *workspace, o options, selected []*client, t *target) (results []result, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, t.kill())
		}
	}()
	if err := t.start(); err != nil {
		return nil, err
	}
	if err := createTopics(ctx, t.bootstrap(), int16(t.replication()), selected); err != nil {
		return nil, err
	}
	if t.prepare != nil {
		if err := t.prepare(ctx, selected); err != nil {
			return nil, err
		}
	}
	results, err = matrix(ctx, w, o, selected, t)
	if err != nil {
		return nil, err
	}
	for _, c := range selected {
		results = append(results, runTrials(ctx, w, c, t)...)
	}
	for i := range results {
		results[i].target = t.name
	}
	return results, t.stop()
}

// selectClients returns the selected clients, restricted to the selected scenarios.
func selectClients(o options) ([]*client, error) {
	var selected []*client
	known := map[string]bool{failover: true}
	for _, c := range clients() {
		for _, of := range append(slices.Collect(maps.Values(c.byTarget)), c.scenarios, c.logins, c.copies, c.trials) {
			for _, s := range of {
				known[s] = true
			}
		}
		if len(o.only) == 0 || slices.Contains(o.only, c.name) {
			c.only(o.scenarios)
			selected = append(selected, c)
		}
	}
	for _, name := range o.targets {
		if !slices.ContainsFunc(targets, func(t targetKind) bool { return t.name == name }) {
			return nil, fmt.Errorf("unknown target %q", name)
		}
	}
	for _, s := range o.scenarios {
		if !known[s] {
			return nil, fmt.Errorf("unknown scenario %q", s)
		}
	}
	if len(o.only) > 0 && len(selected) != len(o.only) {
		return nil, fmt.Errorf("-only %s: only %d of these clients are known", strings.Join(o.only, ","), len(selected))
	}
	return selected, nil
}

// matrix runs every scenario of every client.
func matrix(ctx context.Context, w *workspace, o options, selected []*client, t *target) ([]result, error) {
	began := time.Now()
	start := began.Add(-time.Hour).Truncate(time.Second)
	env := func(c *client) []string {
		all := []string{
			"BOOTSTRAP=" + t.bootstrap(), "PREFIX=" + c.name, fmt.Sprintf("START_MS=%d", start.UnixMilli()), fmt.Sprintf("REPLICATION=%d", t.replication()),
			fmt.Sprintf("FAILOVER_RECORDS=%d", o.records), fmt.Sprintf("FAILOVER_MS=%d", o.interval.Milliseconds()),
		}
		if t.env != nil {
			all = append(all, t.env(c)...)
		}
		return all
	}
	perClient := make([][]result, len(selected))
	inParallel(len(selected), o.parallel, func(i int) {
		c := selected[i]
		if len(c.scenarios) == 0 {
			return
		}
		t1 := &task{client: c, scenarios: c.scenarios, env: env(c)}
		perClient[i] = t1.run(ctx, w, o.verbose)
		checkStored(ctx, t.bootstrap(), start.UnixMilli(), c, perClient[i])
	})
	fmt.Fprintf(w.out, "== scenarios: %.1f s\n", time.Since(began).Seconds())
	began = time.Now()
	var copied [][]result
	var copying sync.WaitGroup
	copying.Go(func() { copied = copies(ctx, w, o, selected, t, env) }) // overlaps with failover, which mostly waits
	if len(t.nodes) > 1 {
		copying.Wait() // not every library survives a node failure during a transaction
		fmt.Fprintf(w.out, "== transactions: %.1f s\n", time.Since(began).Seconds())
		began = time.Now()
	}
	last, err := failovers(ctx, w, o, selected, t, env)
	copying.Wait()
	for i, of := range last {
		perClient[i] = slices.Concat(perClient[i], of, copied[i])
	}
	fmt.Fprintf(w.out, "== failover: %.1f s\n", time.Since(began).Seconds())
	return slices.Concat(perClient...), err
}

// inParallel calls fn for 0 to n-1, with at most workers calls at a time.
func inParallel(n, workers int, fn func(i int)) {
	var wg sync.WaitGroup
	free := make(chan struct{}, max(workers, 1))
	for i := range n {
		free <- struct{}{}
		wg.Go(func() {
			defer func() { <-free }()
			fn(i)
		})
	}
	wg.Wait()
}
