package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// kafkaStreamsLoad is the Kafka Streams workload, which does the same work per record as BenchmarkProcess;
// see Billing.java.
type kafkaStreamsLoad struct{ records int }

const (
	billingBytes = 200
	accounts     = 100_000 // as in BenchmarkProcess
)

func (l kafkaStreamsLoad) name() string { return fmt.Sprintf("KafkaStreams/size=%dB", billingBytes) }

// run runs the workload on one cluster. It times from the first committed output record to the
// last.
func (l kafkaStreamsLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) (err error) {
	out := topic + "-out"
	c, err := on.client(kgo.DefaultProduceTopic(topic), kgo.MaxBufferedRecords(bufferedMax),
		kgo.ConsumeTopics(out), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer c.Close()
	for _, name := range []string{topic, out} {
		if err := on.createTopic(ctx, c, name, 1); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, deleteTopic(ctx, c, name)) }()
	}
	values, rng := bench.NewValues(billingBytes), rand.New(rand.NewPCG(1, 2))
	var failed error
	for range l.records {
		key := binary.BigEndian.AppendUint64(nil, rng.Uint64N(accounts))
		c.Produce(ctx, &kgo.Record{Key: key, Value: values.Next()}, func(_ *kgo.Record, err error) { failed = errors.Join(failed, err) })
	}
	if err := errors.Join(c.Flush(ctx), failed); err != nil {
		return err
	}
	stop, err := startBilling(on, topic, out)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	var m measurement
	done, first := 0, 0
	for done < l.records {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		done += fetches.NumRecords()
		if first == 0 && done > 0 {
			first = done
			m, err = on.measure()
			if err != nil {
				return err
			}
		}
	}
	return m.end(l.name(), l.records-first, r)
}

// startBilling runs Billing.java until stop is called. If the program failed, stop returns an error
// with its stderr.
func startBilling(on *cluster, from, to string) (stop func() error, err error) {
	src, err := source()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("java", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", on.workspace.kafka,
		filepath.Join(src, "Billing.java"), strings.Join(on.addrs(), ","), from, to, filepath.Join(on.nodes[0].cfg.dir, from))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() error {
		_ = input.Close() // the process may have exited
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("running Billing.java: %w\n%s", err, stderr.String())
		}
		return nil
	}, nil
}
