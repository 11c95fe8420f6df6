package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// These limits keep a process that hangs from using up the time of the other workloads.
const (
	benchmarkTimeout = 3 * time.Minute  // one round of one Go benchmark
	wireTimeout      = 12 * time.Minute // all rounds and systems
)

// machineFile is the file, among the samples, that describes the machine of the latest run.
const machineFile = "machine"

// runner runs workloads and saves their output.
type runner struct {
	samples string // directory for the output
	scratch string // directory for the binaries and the systems' data
	short   bool
}

// build compiles the benchmarks, wire and the leat command.
func (r runner) build(ctx context.Context) error {
	for _, args := range [][]string{
		{"test", "-c", "-vet=off", "-o", filepath.Join(r.scratch, "bench.test"), "."},
		{"build", "-o", filepath.Join(r.scratch, "wire"), "./wire"},
		{"build", "-C", "..", "-o", filepath.Join(r.scratch, "leat"), "./cmd/leat"},
	} {
		if out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
		}
	}
	return nil
}

// reset describes the machine, and replaces the workloads' earlier samples with empty partial files.
func (r runner) reset(workloads []workload) error {
	machine, err := describeMachine(r.scratch)
	if err != nil {
		return err
	}
	errs := []error{os.MkdirAll(r.samples, 0o755), os.WriteFile(filepath.Join(r.samples, machineFile), []byte(machine), 0o644)}
	for _, w := range workloads {
		for _, job := range w.jobs() {
			path := samplePath(r.samples, job)
			if err := os.Remove(path + complete); !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
			errs = append(errs, os.WriteFile(path+partial, nil, 0o644), os.WriteFile(path+diagnostics, nil, 0o644))
		}
	}
	return errors.Join(errs...)
}

// run runs the rounds of a workload. A job that fails is left out of the later rounds.
func (r runner) run(ctx context.Context, w workload) error {
	first, rounds := 0, w.rounds
	switch {
	case r.short || w.wire != "": // wire runs its own rounds
		rounds = 1
	case w.warmUp:
		first = -1
	}
	jobs := w.jobs()
	errs := make([]error, len(jobs))
	for round := first; round < rounds; round++ {
		for n := range jobs {
			i := (n + round - first) % len(jobs)
			if errs[i] != nil {
				continue
			}
			path := samplePath(r.samples, jobs[i])
			stdout := path + partial
			if round < 0 {
				stdout = path + diagnostics
			}
			args, timeout := r.command(w, jobs[i])
			err := r.execute(ctx, args, timeout, stdout, path+diagnostics)
			if err == nil && round == rounds-1 {
				err = os.Rename(path+partial, path+complete)
			}
			if err != nil {
				errs[i] = fmt.Errorf("%w; see %s.*", err, path)
			}
		}
	}
	return errors.Join(errs...)
}

// command returns the command line of a job, and its time limit.
func (r runner) command(w workload, job string) ([]string, time.Duration) {
	if w.wire != "" {
		args := append([]string{filepath.Join(r.scratch, "wire"), "-binary", filepath.Join(r.scratch, "leat"), "-rounds", strconv.Itoa(w.rounds)}, strings.Fields(w.wire)...)
		if r.short {
			args = append(args, "-rounds", "1", "-scale", "0.01")
		}
		return args, wireTimeout
	}
	if w.test != "" {
		return []string{"env", "LEAT_SOAK=1", filepath.Join(r.scratch, "bench.test"), "-test.run", "^" + w.test + "$",
			"-test.short=" + strconv.FormatBool(r.short)}, benchmarkTimeout
	}
	pattern := "^Benchmark" + strings.ReplaceAll(regexp.QuoteMeta(job), "/", "$/^") + "$"
	args := []string{filepath.Join(r.scratch, "bench.test"), "-test.run", "^$", "-test.bench", pattern, "-test.benchtime", w.benchtime}
	if r.short {
		args = append(args, "-test.benchtime", "1x", "-test.short")
	}
	return args, cmp.Or(w.timeout, benchmarkTimeout)
}

// execute runs a command, appends its output to two files, and removes the data that it wrote.
func (r runner) execute(ctx context.Context, args []string, timeout time.Duration, stdout, stderr string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer syscall.Sync() // the next command does not pay for this command's writes
	dir, err := os.MkdirTemp(r.scratch, "leat-data-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var files [2]*os.File
	for i, path := range []string{stdout, stderr} {
		files[i], err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, files[i].Close()) }()
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "LEAT_BENCH_DIR="+dir, "LEAT_BENCH_REPLICA_MIB="+replicaMiB)
	cmd.Stdout, cmd.Stderr = files[0], files[1]
	// The command starts nodes and brokers, so a timeout kills its whole process group.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Run(); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// describeMachine returns a line of Markdown about the hardware, the file system of dir, and Go.
func describeMachine(dir string) (string, error) {
	var info syscall.Sysinfo_t
	cpuinfo, cpuErr := os.ReadFile("/proc/cpuinfo")
	df, dfErr := exec.Command("df", "--output=fstype", dir).Output()
	if err := errors.Join(cpuErr, dfErr, syscall.Sysinfo(&info)); err != nil {
		return "", fmt.Errorf("describing the machine: %w", err)
	}
	cpu := runtime.GOARCH
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(cpuinfo); m != nil {
		cpu = string(m[1])
	}
	_, fileSystem, _ := strings.Cut(strings.TrimSpace(string(df)), "\n")
	return fmt.Sprintf("**Hardware:** %d cores (%s), %.0f GiB of memory, Linux with %s, Go %s.\n", runtime.NumCPU(), cpu,
		float64(info.Totalram)*float64(info.Unit)/(1<<30), fileSystem, strings.TrimPrefix(runtime.Version(), "go")), nil
}
