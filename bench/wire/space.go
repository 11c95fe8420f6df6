package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// spaceLoad measures the disk space that Kafka needs for the events of BenchmarkEvents, which measures the other systems.
type spaceLoad struct{ records int }

func (l spaceLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) error {
	if on.system.name != "kafka" {
		return nil
	}
	for _, of := range []struct {
		callers int
		system  string
		codec   kgo.CompressionCodec
	}{
		{1, "kafka", kgo.NoCompression()},
		{64, "kafka", kgo.NoCompression()},
		{64, "kafka-zstd", kgo.ZstdCompression()},
	} {
		bytes, err := l.store(ctx, on, fmt.Sprint(topic, "-", of.callers, "-", of.system), of.callers, of.codec)
		if err != nil {
			return err
		}
		r.add(sample{bench: fmt.Sprint("Events/values=json/into=topic/callers=", of.callers), system: of.system,
			value: float64(bytes) / float64(l.records), unit: "disk-B/record"})
	}
	return nil
}

// store produces the events with one record of each caller in a batch, and returns the size of the partition's directory.
func (l spaceLoad) store(ctx context.Context, on *cluster, topic string, callers int, codec kgo.CompressionCodec) (_ int64, err error) {
	c, err := on.client(kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(codec), kgo.ManualFlushing())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := on.createTopic(ctx, c, topic, 1); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, deleteTopic(ctx, c, topic)) }()
	for events := range slices.Chunk(bench.OrderEvents(l.records), callers) {
		var first kgo.FirstErrPromise
		for _, e := range events {
			c.Produce(ctx, &kgo.Record{Value: e.Value}, first.Promise())
		}
		if err := errors.Join(c.Flush(ctx), first.Err()); err != nil {
			return 0, err
		}
	}
	return bench.AllocatedBytes(filepath.Join(on.nodes[0].cfg.dir, "data", topic+"-0"))
}
