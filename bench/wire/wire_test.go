package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// TestMain lets the test binary serve as kfake, like the command.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == serveKfake {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestSmallRun runs the single-broker workloads, including their own result checks, and expects
// output for each.
func TestSmallRun(t *testing.T) {
	var out, diagnostics bytes.Buffer
	err := run(t.Context(), []string{"-systems", "leat,leat-tuned,kfake,kfake-fsync", "-only", "stream,sync,acks1,beside-bulk,transactions,share,start",
		"-rounds", "1", "-scale", "0.002", "-data", t.TempDir()}, &out, &diagnostics)
	if err != nil {
		t.Fatalf("%v\n%s%s", err, &out, &diagnostics)
	}
	for _, want := range []string{
		"\nBenchmarkKafkaProduce/size=1KiB/partitions=6/system=leat\t600\t",
		"\nBenchmarkKafkaProduce/size=1KiB/partitions=6/system=kfake-fsync\t600\t",
		"\nBenchmarkKafkaProduce/size=1KiB/partitions=6/system=disk\t600\t",
		"\nBenchmarkKafkaProduce/size=1KiB/partitions=6/acks=1/system=leat\t600\t",
		"\nBenchmarkKafkaProduceSync/clients=1/size=1KiB/partitions=6/acks=1/system=leat\t3\t",
		"\nBenchmarkKafkaProduceBesideBulk/topic=other/system=leat\t4000\t",
		"\nBenchmarkKafkaProduceBesideBulk/topic=other/rate=equal/system=leat\t4000\t",
		"\nBenchmarkKafkaProduceSync/clients=1/size=1KiB/partitions=6/system=disk\t1\t",
		"\nBenchmarkKafkaConsume/size=100B/partitions=6/system=kfake\t3018\t",
		"\nBenchmarkKafkaProduceConsume/size=100B/partitions=6/system=leat\t1\t",
		"\nBenchmarkKafkaProduceSync/clients=64/size=1KiB/partitions=6/system=leat\t12\t",
		"\nBenchmarkKafkaTransactions/records=100/size=1KiB/partitions=6/system=leat\t100\t",
		"\nBenchmarkKafkaShare/size=200B/partitions=1/system=leat\t1000\t",
		"\nBenchmarkKafkaShare/size=200B/partitions=1/system=leat-tuned\t1000\t",
		"\nBenchmarkKafkaStart/dir=existing/system=leat\t1\t",
		"# warm-up: BenchmarkKafkaStart/dir=existing/system=leat\t1\t",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

func TestIdle(t *testing.T) {
	w, err := newWorkspace(t.Context(), t.TempDir(), "", false)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := w.close(); err != nil {
			t.Error(err)
		}
	}()
	var out bytes.Buffer
	load := idleLoad{consumers: 6, groups: 2}
	if err := load.run(t.Context(), w, leat(), &reporter{out: &out}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), " KiB/consumer\n") {
		t.Error("no memory was measured")
	}
}

// TestCluster runs each multi-node workload on three nodes, including the restart of a killed node.
func TestCluster(t *testing.T) {
	var out, diagnostics bytes.Buffer
	err := run(t.Context(), []string{"-systems", "leat", "-only", "cluster,failover",
		"-rounds", "1", "-scale", "0.01", "-data", t.TempDir()}, &out, &diagnostics)
	if err != nil {
		t.Fatalf("%v\n%s%s", err, &out, &diagnostics)
	}
	for _, want := range []string{
		"\nBenchmarkKafkaProduce/nodes=3/size=1KiB/partitions=6/system=leat\t1500\t",
		"\nBenchmarkKafkaConsume/nodes=3/size=1KiB/partitions=6/system=leat\t1518\t",
		"\nBenchmarkKafkaProduceSync/nodes=3/clients=1/size=1KiB/partitions=6/system=leat\t10\t",
		"\nBenchmarkKafkaProduceSync/nodes=3/clients=128/size=1KiB/partitions=128/system=leat\t60\t",
		"\nBenchmarkKafkaFailover/nodes=3/partitions=12/system=leat\t1\t",
		"BenchmarkKafkaMemory/nodes=3/load=none/system=leat\t1\t",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

// TestMirror runs the mirror workloads against leat, and so without MirrorMaker 2.
func TestMirror(t *testing.T) {
	testenv.SoakOnly(t, "waits for a slow link")
	var out, diagnostics bytes.Buffer
	profiles := t.TempDir()
	err := run(t.Context(), []string{"-systems", "leat", "-only", "mirror,mirror-rtt,mirror-heap",
		"-rounds", "1", "-scale", "0.0001", "-data", t.TempDir(), "-cpuprofile", profiles}, &out, &diagnostics)
	if err != nil {
		t.Fatalf("%v\n%s%s", err, &out, &diagnostics)
	}
	for _, want := range []string{
		"\nBenchmarkMirror/to=leat/rtt=0ms/partitions=6/system=leat\t40\t",
		"\nBenchmarkMirror/to=leat/rtt=0ms/partitions=6/system=franz-go\t40\t",
		"\nBenchmarkMirror/to=leat/rtt=100ms/partitions=1/system=leat-exactly-once\t20\t",
		"\nBenchmarkMirror/from=leat/rtt=100ms/partitions=6/system=leat\t20\t",
		"\nBenchmarkMirrorHeap/to=leat/backlog=1GiB/system=leat-exactly-once\t1\t",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
	if _, err := os.Stat(filepath.Join(profiles, "Mirror_to=leat_rtt=0ms_partitions=6_leat.pprof")); err != nil {
		t.Error(err)
	}
}

// TestBrokerExitIsReported checks that a broker's exit yields an error naming its log file instead of a hang.
func TestBrokerExitIsReported(t *testing.T) {
	w := &workspace{data: t.TempDir()}
	c, err := w.launch(t.Context(), system{name: "false", command: func(*workspace, nodeConfig) []string { return []string{"false"} }}, 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.awaitListening(t.Context()); err == nil || !strings.Contains(err.Error(), "false-1.log") {
		t.Errorf("got %v", err)
	}
	if err := c.stop(); err != nil {
		t.Error(err)
	}
}

func TestRunCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := run(ctx, []string{"-systems", "leat", "-data", t.TempDir()}, new(bytes.Buffer), new(bytes.Buffer))
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
