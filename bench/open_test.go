package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/test/procs"
)

// envOpen makes the test binary open a system once and report the result instead of running tests.
// A new process has neither the heap nor the warm code of the process that filled the log. The
// value is an openRequest in JSON.
const envOpen = "LEAT_BENCH_OPEN_CHILD"

type openRequest struct {
	System string
	Config Config
}

type openReport struct {
	Elapsed             time.Duration // duration of Open
	BaseBytes, RSSBytes int64         // idle resident memory before and after Open
}

func TestMain(m *testing.M) {
	procs.Main(map[string]func(*procs.Child) error{clusterChild: runClusterNode, streamReaderChild: runStreamReader})
	request, child := os.Getenv(envOpen), openOnce
	if request == "" {
		request, child = os.Getenv(envServe), serveOnce
	}
	if request == "" {
		os.Exit(m.Run())
	}
	if err := child(request); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// openOnce is the main function of the child process.
func openOnce(request string) (err error) {
	var req openRequest
	if err := json.Unmarshal([]byte(request), &req); err != nil {
		return err
	}
	i := slices.IndexFunc(Systems(), func(s System) bool { return s.Name == req.System })
	if i < 0 {
		return fmt.Errorf("no system %q", req.System)
	}
	var rep openReport
	if rep.BaseBytes, err = idleBytes(); err != nil {
		return err
	}
	begin := time.Now()
	in, err := Systems()[i].Open(context.Background(), req.Config)
	if err != nil {
		return err
	}
	rep.Elapsed = time.Since(begin)
	rep.RSSBytes, err = idleBytes()
	return errors.Join(err, in.Close(), json.NewEncoder(os.Stdout).Encode(rep))
}

func idleBytes() (int64, error) {
	debug.FreeOSMemory()
	return ResidentBytes()
}

// openInChild opens a closed directory in a child process.
func openInChild(req openRequest) (openReport, error) {
	var rep openReport
	self, err := os.Executable()
	if err != nil {
		return rep, err
	}
	request, err := json.Marshal(req)
	if err != nil {
		return rep, err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), envOpen+"="+string(request))
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return rep, fmt.Errorf("opening in a child process: %w: %s", err, stderr.String())
	}
	return rep, json.Unmarshal(stdout.Bytes(), &rep)
}

// BenchmarkOpen opens a cleanly closed log in a new process. ns/op is the mean duration of Open
// alone. RSS-MiB is the idle resident memory after Open, and base-RSS-MiB before it (the Go runtime
// and this binary, which links every system). added-RSS-MiB is the difference.
func BenchmarkOpen(b *testing.B) {
	for _, amount := range append([]size{{"empty", 0}}, stored()...) {
		b.Run("size="+amount.name, func(b *testing.B) {
			// Only leat runs the largest size.
			keep := func(s System) bool {
				return s.Persistent && s.Partitioned && !s.SlowToFill &&
					(amount.bytes <= size1GiB.bytes || s.Name == "leat")
			}
			eachSystem(b, keep, func(b *testing.B, s System) { benchOpen(b, s, amount) })
		})
	}
}

func benchOpen(b *testing.B, s System, amount size) {
	cfg := Config{Dir: dataDir(b), Partitions: partitions(b), RecordBytes: int(size1KiB.bytes)}
	in := open(b, s, cfg)
	_, err := fill(context.Background(), in, NewValues(cfg.RecordBytes), scaled(amount.bytes))
	must(b, err)
	must(b, in.Close())

	var (
		elapsed   time.Duration
		base, rss int64
	)
	for b.Loop() {
		rep, err := openInChild(openRequest{System: s.Name, Config: cfg})
		if err != nil {
			b.Fatal(err)
		}
		elapsed += rep.Elapsed
		base, rss = max(base, rep.BaseBytes), max(rss, rep.RSSBytes)
	}
	b.ReportMetric(float64(elapsed.Nanoseconds())/float64(b.N), "ns/op")
	b.ReportMetric(float64(base)/(1<<20), "base-RSS-MiB")
	b.ReportMetric(float64(rss)/(1<<20), "RSS-MiB")
	b.ReportMetric(float64(rss-base)/(1<<20), "added-RSS-MiB")
}
