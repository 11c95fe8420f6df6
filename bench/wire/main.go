package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	size1KiB = size{"1KiB", 1 << 10}
	size100B = size{"100B", 100}
)

// settings holds the command-line flags.
type settings struct {
	rounds  int      // measured rounds, after one warm-up round
	scale   float64  // multiplier for all workload sizes
	only    []string // parts to run; empty means all
	systems []string // system names; empty means all
	data    string   // directory for the brokers' data
	leat    []string // extra flags for `leat serve`
	binary  string   // the leat command; empty builds it from this tree
	before  string   // another leat binary to compare with; may be empty

	backlogGiB int    // size of the backlog in mirror-heap
	profiles   string // directory for the CPU profiles of the mirror workloads; may be empty
}

// parts lists the values of -only.
var parts = []string{"stream", "sync", "acks1", "beside-bulk", "transactions", "streams", "aggregate", "share", "space", "start", "idle", "cluster", "failover", "mirror", "mirror-rtt", "mirror-heap"}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "wire:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out, diagnostics io.Writer) error {
	if len(args) > 0 && args[0] == serveKfake {
		return runKfake(ctx, args[1:])
	}
	var s settings
	f := flag.NewFlagSet("wire", flag.ContinueOnError)
	f.SetOutput(diagnostics)
	f.IntVar(&s.rounds, "rounds", 5, "number of measured rounds, after one warm-up round")
	f.Float64Var(&s.scale, "scale", 1, "multiplier for all workload sizes, such as 0.1 for a quick run")
	f.StringVar(&s.data, "data", "", "data directory, on a real disk (default the temporary directory)")
	list(f, &s.only, "only", "parts to run: "+strings.Join(parts, ", "), parts)
	var names []string
	for _, sys := range systems() {
		names = append(names, sys.name)
	}
	list(f, &s.systems, "systems", "systems to run: "+strings.Join(names, ", "), names)
	f.Func("leat", "extra `flag` for leat serve, such as --memtable-bytes=8MiB; may be repeated", func(v string) error {
		s.leat = append(s.leat, v)
		return nil
	})
	f.StringVar(&s.binary, "binary", "", "the leat `binary` to measure (default: build it from this tree)")
	f.StringVar(&s.before, "before", "", "another leat `binary` to measure as leat-before")
	f.IntVar(&s.backlogGiB, "backlog", 1, "size of the backlog in mirror-heap, in `GiB`")
	f.StringVar(&s.profiles, "cpuprofile", "", "`directory` for a CPU profile of this process in the last round of each case of mirror and mirror-rtt")
	switch err := f.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return nil
	case err != nil:
		return err
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	case s.rounds < 1 || s.backlogGiB < 1 || s.scale <= 0:
		return errors.New("-rounds and -backlog must be at least 1 and -scale must be positive")
	}
	r := &reporter{out: out}
	err := s.run(ctx, r, diagnostics)
	return errors.Join(err, r.err)
}

// list defines a flag whose value is a comma-separated subset of the allowed values.
func list(f *flag.FlagSet, into *[]string, name, usage string, of []string) {
	f.Func(name, usage+" (comma-separated; default all)", func(v string) error {
		for item := range strings.SplitSeq(v, ",") {
			if !slices.Contains(of, item) {
				return fmt.Errorf("%q is not one of %s", item, strings.Join(of, ", "))
			}
			*into = append(*into, item)
		}
		return nil
	})
}

func selected(list []string, name string) bool { return len(list) == 0 || slices.Contains(list, name) }

// scaled returns n times the scale, at least 1.
func (s *settings) scaled(n int) int { return max(1, int(float64(n)*s.scale)) }

// run runs the selected parts in order.
func (s *settings) run(ctx context.Context, r *reporter, diagnostics io.Writer) (err error) {
	var all []system
	for _, sys := range systems() {
		if selected(s.systems, sys.name) {
			all = append(all, sys)
		}
	}
	if s.before != "" {
		all = append(all, leatBinary("leat-before", s.before))
	}
	needKafka := selected(s.only, "streams") || slices.ContainsFunc(all, func(sys system) bool { return strings.HasPrefix(sys.name, "kafka") })
	w, err := newWorkspace(ctx, s.data, s.binary, needKafka)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	w.leatFlags = s.leat
	start := time.Now()
	progress := func(what string) {
		_, _ = fmt.Fprintf(diagnostics, "%6.1fs %s\n", time.Since(start).Seconds(), what) // progress output is best effort
	}
	if err := s.runLoads(ctx, w, all, s.singleLoads(), r, progress); err != nil {
		return err
	}
	// The remaining parts skip the test doubles, and the variants with fsync and with ACLs.
	all = slices.DeleteFunc(all, func(sys system) bool {
		return strings.HasPrefix(sys.name, "kfake") || sys.name == "kafka-flush" || sys.name == aclSystem
	})
	if selected(s.only, "start") {
		for round := range s.rounds + 1 {
			r.warmUp = round == 0
			for _, sys := range all {
				progress(fmt.Sprintf("round %d: start: %s", round, sys.name))
				dropCaches()
				if err := measureStartup(ctx, w, sys, r); err != nil {
					return err
				}
			}
		}
	}
	if selected(s.only, "idle") {
		r.warmUp = false
		load := idleLoad{consumers: 1000, groups: 100, settle: 3 * time.Second, window: time.Duration(s.scaled(10_000)) * time.Millisecond}
		for _, sys := range all {
			progress("idle: " + sys.name)
			if err := load.run(ctx, w, sys, r); err != nil {
				return fmt.Errorf("idle consumers: %s: %w", sys.name, err)
			}
		}
	}
	if err := s.runLoads(ctx, w, all, s.clusterLoads(), r, progress); err != nil {
		return err
	}
	if slices.ContainsFunc(parts, func(part string) bool { return strings.HasPrefix(part, "mirror") && selected(s.only, part) }) {
		for _, sys := range slices.DeleteFunc(all, func(sys system) bool { return sys.tuned }) {
			if err := s.runMirror(ctx, w, sys, r, progress); err != nil {
				return err
			}
		}
	}
	progress("done")
	return nil
}
