package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/leatlog/leat/bench"
)

// onDisk writes the workload's values to the raw disk, as the baseline of the brokers' produce rate.
func (l throughputLoad) onDisk(ctx context.Context, w *workspace, r *reporter) (err error) {
	dir, err := os.MkdirTemp(w.data, "disk-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	disk := bench.Disk()
	in, err := disk.Open(ctx, bench.Config{Dir: dir, RecordBytes: l.size.bytes, RecycledBytes: int64(l.records * l.size.bytes)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()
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
	r.addRate(l.name("Produce"), disk.Name, l.records, time.Since(start))
	return nil
}
