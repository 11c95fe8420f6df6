package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	embedded "github.com/leatlog/leat"
	"github.com/leatlog/leat/bench"
)

// aggregateLoad is the workload of BenchmarkAggregate with 6,000 rows. On Kafka it runs Metering.java, and for leat an aggregate
// in an embedded Log.
type aggregateLoad struct{ records int }

const (
	aggregateName  = "Aggregate/rows=6k"
	meterCustomers = 100
)

func (l aggregateLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) error {
	dir := filepath.Join(on.nodes[0].cfg.dir, topic)
	fold := func() (time.Duration, error) { return l.inProcess(ctx, dir) }
	if strings.HasPrefix(on.system.name, "kafka") {
		fold = func() (time.Duration, error) { return l.streams(ctx, on, topic, dir) }
	}
	took, err := fold()
	if err == nil {
		r.addRate(aggregateName, on.system.name, l.records, took)
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func (l aggregateLoad) inProcess(ctx context.Context, dir string) (_ time.Duration, err error) {
	log, err := embedded.Open(ctx, embedded.Config{Dir: dir})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if err := bench.ProduceMeterEvents(ctx, log, l.records, meterCustomers); err != nil {
		return 0, err
	}
	began := time.Now()
	_, _, err = bench.BuildMeterTotals(ctx, log)
	return time.Since(began), err
}

// streams does not time the start of the JVM, as many records again to warm it up, or the last commit.
func (l aggregateLoad) streams(ctx context.Context, on *cluster, topic, dir string) (_ time.Duration, err error) {
	c, err := on.client(kgo.DefaultProduceTopic(topic), kgo.MaxBufferedRecords(bufferedMax))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := on.createTopic(ctx, c, topic, 1); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, deleteTopic(ctx, c, topic)) }()
	var failed error
	for key, value := range bench.MeterEvents(2*l.records, meterCustomers) {
		c.Produce(ctx, &kgo.Record{Key: key, Value: value}, func(_ *kgo.Record, err error) { failed = errors.Join(failed, err) })
	}
	src, err := source()
	if err := errors.Join(err, c.Flush(ctx), failed); err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, "java", "-Xmx1g", "-XX:+UseParallelGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", on.workspace.kafka,
		filepath.Join(src, "Metering.java"), strings.Join(on.addrs(), ","), topic, dir, strconv.Itoa(l.records), strconv.Itoa(l.records))
	cmd.SysProcAttr, cmd.Stderr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return 0, fmt.Errorf("running Metering.java: %w", err)
	}
	return time.ParseDuration(strings.TrimSpace(string(out)) + "ns")
}
