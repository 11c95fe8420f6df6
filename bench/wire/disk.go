package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/leatlog/leat/bench"
)

// withDisk calls f with a new raw disk, whose blocks have been written before.
func (w *workspace) withDisk(ctx context.Context, recordBytes, totalBytes int, f func(bench.Instance) error) (err error) {
	dir, err := os.MkdirTemp(w.data, "disk-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	in, err := bench.Disk().Open(ctx, bench.Config{Dir: dir, RecordBytes: recordBytes, RecycledBytes: int64(totalBytes)})
	if err != nil {
		return err
	}
	return errors.Join(f(in), in.Close())
}

// onDisk makes each of the workload's values durable on the raw disk, as the baseline of the brokers' latency.
func (l syncLoad) onDisk(ctx context.Context, w *workspace, r *reporter) error {
	return w.withDisk(ctx, l.bytes, l.records*os.Getpagesize(), func(in bench.Instance) (err error) {
		p, err := in.NewSyncProducer(ctx, 1)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, p.Close()) }()
		values, latencies := bench.NewValues(l.bytes), bench.NewLatencies()
		for range l.records {
			start := time.Now()
			if err := p.SendSync(ctx, 0, values.Next()); err != nil {
				return err
			}
			latencies.Record(time.Since(start))
		}
		r.addLatencies(l.name(), bench.Disk().Name, latencies)
		return nil
	})
}

// onDisk writes the workload's values to the raw disk, as the baseline of the brokers' produce rate.
func (l throughputLoad) onDisk(ctx context.Context, w *workspace, r *reporter) error {
	return w.withDisk(ctx, l.size.bytes, l.records*l.size.bytes, func(in bench.Instance) error { return l.writeTo(ctx, in, r) })
}

func (l throughputLoad) writeTo(ctx context.Context, in bench.Instance, r *reporter) (err error) {
	p, err := in.NewProducer(ctx, bench.Throughput)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	values, start := bench.NewValues(l.size.bytes), time.Now()
	for range l.records {
		if err := p.Send(ctx, nil, values.Next()); err != nil {
			return err
		}
	}
	if err := p.Flush(ctx); err != nil {
		return err
	}
	r.addRate(l.name("Produce"), bench.Disk().Name, l.records, time.Since(start))
	return nil
}
