package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// BenchmarkProduceSync measures writers that wait for each record's acknowledgement before sending
// the next.
func BenchmarkProduceSync(b *testing.B) {
	for _, writers := range []int{1, 64} {
		b.Run(fmt.Sprintf("writers=%d/size=%s", writers, size1KiB.name), func(b *testing.B) {
			eachSystem(b, nil, func(b *testing.B, s System) {
				benchProduceSync(b, s, size1KiB, writers)
			})
		})
	}
}

func benchProduceSync(b *testing.B, s System, sz size, writers int) {
	benchProduceSyncTo(b, s, sz, writers, partitions(b))
}

func benchProduceSyncTo(b *testing.B, s System, sz size, writers, partitions int) {
	ctx := context.Background()
	in := open(b, s, Config{Dir: dataDir(b), Partitions: partitions, RecordBytes: int(sz.bytes), RecycledBytes: int64(b.N+writers) * diskBlockBytes})
	p, err := in.NewSyncProducer(ctx, writers)
	must(b, err)
	values := make([]*Values, writers)
	latencies := make([]*Latencies, writers)
	shared := NewValues(int(sz.bytes))
	for i := range writers {
		// Each writer starts at a different position in the shared pool.
		v := *shared
		v.pos = len(v.pool) / writers * i
		values[i], latencies[i] = &v, NewLatencies()
		must(b, p.SendSync(ctx, i, v.Next()))
	}

	written := startDiskMeter(b)
	b.ReportAllocs()
	// With b.N, package testing would first open the system for a trial of one record.
	var loop sync.Mutex
	ended := false
	next := func() bool {
		loop.Lock()
		defer loop.Unlock()
		if !ended && !b.Loop() {
			ended = true
			b.StartTimer() // Loop stopped the timer with records still in flight
		}
		return !ended
	}
	var (
		failed atomic.Pointer[error]
		wg     sync.WaitGroup
	)
	for i := range writers {
		wg.Go(func() {
			for failed.Load() == nil && next() {
				begin := time.Now()
				if err := p.SendSync(ctx, i, values[i].Next()); err != nil {
					failed.CompareAndSwap(nil, &err)
					return
				}
				latencies[i].Record(time.Since(begin))
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	if err := failed.Load(); err != nil {
		b.Fatal(*err)
	}

	records := int64(b.N)
	reportRate(b, records, records*sz.bytes)
	all := NewLatencies()
	for _, l := range latencies {
		all.Merge(l)
	}
	if all.Count() != records {
		b.Fatalf("%d latencies for %d records", all.Count(), records)
	}
	all.Report(b)
	must(b, p.Close())
	must(b, in.Close())
	written.report(b, records*sz.bytes)
}
