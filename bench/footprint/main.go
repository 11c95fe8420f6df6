// Footprint measures the memory, disk space, idle CPU time and binary size of a small program that embeds leat, beside
// the same program with NATS JetStream. Each measurement runs in its own process. The output is in Go's benchmark format.
//
//	go run ./footprint
//	go run ./footprint -only 'Peak/load=queue' -rounds 3
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const smallBudget = 32 << 20

// A measurement runs a program once for each of its steps, in one directory, and reports the output of the last.
type measurement struct {
	name, program string
	budget        int
	steps         []string
}

func measurements() (all []measurement) {
	for _, steps := range [][]string{{"produce"}, {"produce", "consume"}, {"compact"}, {"queue"}, {"delayed"}, {"backup"}} {
		load := steps[len(steps)-1]
		name := "Peak/load=" + load + "/system="
		all = append(all, measurement{name + "leat", "leat", 0, steps}, measurement{name + "leat-32MiB", "leat", smallBudget, steps})
		if load != "backup" && load != "delayed" {
			all = append(all, measurement{name + "jetstream", "jetstream", 0, steps})
		}
	}
	for _, load := range []string{"hundred", "hundred-sync", "empty"} {
		for _, system := range []string{"leat", "jetstream"} {
			all = append(all, measurement{"Idle/load=" + load + "/system=" + system, system, 0, []string{load}})
		}
	}
	return append(all,
		measurement{"Idle/load=cluster/system=leat", "leatcluster", 0, []string{"cluster"}},
		measurement{"Idle/load=cluster/system=jetstream", "jetstream", 0, []string{"cluster"}})
}

func main() {
	only := flag.String("only", "", "run the measurements whose names match this `regexp`")
	rounds := flag.Int("rounds", 1, "number of times to run each measurement")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, *only, *rounds); err != nil {
		fmt.Fprintln(os.Stderr, "footprint:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, only string, rounds int) (err error) {
	selected, err := regexp.Compile(only)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(os.Getenv("LEAT_BENCH_DIR"), "footprint")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	for _, program := range []string{"leat", "leatcluster", "jetstream"} {
		binary := filepath.Join(dir, program)
		if _, err := output(ctx, "go", "build", "-o", binary, "github.com/leatlog/leat/bench/footprint/"+program); err != nil {
			return err
		}
		info, err := os.Stat(binary)
		if err != nil {
			return err
		}
		fmt.Printf("BenchmarkBinary/system=%s 1 %.1f MiB\n", program, float64(info.Size())/(1<<20))
	}
	for range rounds {
		for _, m := range measurements() {
			if !selected.MatchString(m.name) {
				continue
			}
			if err := m.run(ctx, dir); err != nil {
				return fmt.Errorf("%s: %w", m.name, err)
			}
		}
	}
	return nil
}

func (m measurement) run(ctx context.Context, dir string) (err error) {
	data, result := filepath.Join(dir, "data"), ""
	for _, step := range m.steps {
		result, err = output(ctx, filepath.Join(dir, m.program), "-dir", data, "-budget", strconv.Itoa(m.budget), step)
		if err != nil {
			return err
		}
	}
	fmt.Printf("Benchmark%s 1 %s\n", m.name, result)
	return os.RemoveAll(data)
}

func output(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), err
}
