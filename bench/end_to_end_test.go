package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

// endToEndTimeout is the timeout for receiving the next record.
const endToEndTimeout = time.Minute

// warmUp is the number of records sent and received before the load starts.
const warmUp = 6

// BenchmarkEndToEnd offers records at a fixed rate, whether or not the system keeps up, and
// measures the latency from each record's scheduled send time to its consumption. A stall counts
// against every record scheduled during it (no coordinated omission). A system slower than the rate
// shows latency that grows with the run's duration, and records/s below the rate.
//
// The plain files have no consumer, so their latency ends when a record is durable.
func BenchmarkEndToEnd(b *testing.B) { benchRates(b, prelude{}) }

// BenchmarkEndToEndWarm starts the same load on a log that has been in use for a while.
func BenchmarkEndToEndWarm(b *testing.B) { benchRates(b, prelude{warmBytes: scaled(256 << 20)}) }

// BenchmarkEndToEndAfterBurst starts the same load after one second at full speed, to show whether the latency
// returns to its level.
func BenchmarkEndToEndAfterBurst(b *testing.B) { benchRates(b, prelude{burst: scaled(time.Second)}) }

// prelude is what a system does before the measured load.
type prelude struct {
	warmBytes int           // are written in small commits, after which leat reuses the files of its write-ahead log
	burst     time.Duration // at full speed
}

func benchRates(b *testing.B, before prelude) {
	rates := envInts(b, envRates)
	if rates == nil {
		rates = []int{1_000, 10_000, 50_000, 120_000}
	}
	for _, rate := range rates {
		b.Run(fmt.Sprintf("rate=%d/size=%s", rate, size1KiB.name), func(b *testing.B) {
			keep := func(s System) bool { return s.Tails }
			eachSystem(b, keep, func(b *testing.B, s System) { benchEndToEnd(b, s, size1KiB, rate, before) })
			// Each write is padded to a block.
			recycled := scaled(int64(min(rate*diskBlockBytes*4, recycledBytes)))
			b.Run("system=disk", func(b *testing.B) { benchFile(b, Config{RecycledBytes: recycled}, size1KiB, rate, before) })
			b.Run("system=file", func(b *testing.B) { benchFile(b, Config{Buffered: true}, size1KiB, rate, before) })
		})
	}
}

func benchEndToEnd(b *testing.B, s System, sz size, perSecond int, before prelude) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	in := open(b, s, Config{Dir: dataDir(b), Partitions: partitions(b), RecordBytes: int(sz.bytes)})
	p, err := in.NewProducer(ctx, Latency)
	must(b, err)
	c, err := in.NewConsumer(ctx)
	must(b, err)
	values := NewValues(int(sz.bytes))

	// Warm up the producer and the consumer before the load starts.
	for range warmUp {
		must(b, p.Send(ctx, nil, values.Next()))
	}
	must(b, p.Flush(ctx))
	must(b, readAll(ctx, c, warmUp, func([]byte) {}))

	const perCommit = 24
	for range before.warmBytes / (perCommit * int(sz.bytes)) {
		for range perCommit {
			must(b, p.Send(ctx, nil, values.Next()))
		}
		must(b, p.Flush(ctx))
		must(b, readAll(ctx, c, perCommit, func([]byte) {}))
	}
	if before.burst > 0 {
		must(b, burst(ctx, p, c, values, before.burst))
	}
	var (
		base      = time.Now() // epoch of the timestamps in values
		latencies = NewLatencies()
		received  atomic.Int64
		total     atomic.Int64 // records sent; -1 until known
		consumed  = make(chan error, 1)
	)
	total.Store(-1)
	watchdog := time.AfterFunc(endToEndTimeout, func() { cancel(errors.New("timed out waiting for a record")) })
	defer watchdog.Stop()
	done := func() bool { return received.Load() == total.Load() }
	go func() {
		for {
			n, err := c.Poll(ctx, func(value []byte) {
				latencies.Record(time.Since(base) - stamped(value))
			})
			received.Add(int64(n))
			watchdog.Reset(endToEndTimeout)
			if done() {
				consumed <- nil
				return
			}
			if err != nil {
				consumed <- errors.Join(err, context.Cause(ctx))
				return
			}
		}
	}()

	b.ReportAllocs()
	offer(ctx, b, p, values, perSecond, base)
	b.StartTimer() // Loop stopped the timer with records still in flight
	must(b, p.Flush(ctx))
	total.Store(int64(b.N))
	if done() {
		cancel(nil) // the consumer may be blocked in Poll
	}
	must(b, <-consumed)
	b.StopTimer()

	records := int64(b.N)
	if latencies.Count() != records {
		b.Fatalf("%d latencies for %d records", latencies.Count(), records)
	}
	reportRate(b, records, records*sz.bytes)
	latencies.Report(b)
	must(b, c.Close())
	must(b, p.Close())
	must(b, in.Close())
}

// offer sends records at a fixed rate until the benchmark's time is over. Their timestamps count from base.
func offer(ctx context.Context, b *testing.B, p Producer, values *Values, perSecond int, base time.Time) {
	pacer, err := NewPacer(perSecond)
	must(b, err)
	defer pacer.Close()
	for b.Loop() {
		due, err := pacer.Wait()
		if err == nil {
			err = sendStamped(ctx, p, values, due.Sub(base))
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}

// benchFile offers the load to a plain file, and measures the time until each record is durable. A file
// that only grows has nothing to warm up.
func benchFile(b *testing.B, cfg Config, sz size, perSecond int, before prelude) {
	ctx := context.Background()
	cfg.Dir, cfg.RecordBytes = dataDir(b), int(sz.bytes)
	d, err := openDisk(cfg)
	must(b, err)
	values := NewValues(int(sz.bytes))
	if before.burst > 0 {
		p := d.newProducer(Latency, func(chunk) {})
		for start := time.Now(); time.Since(start) < before.burst; {
			must(b, sendStamped(ctx, p, values, 0))
		}
		must(b, errors.Join(p.Flush(ctx), p.Close()))
	}
	latencies, base := NewLatencies(), time.Now()
	p := d.newProducer(Latency, func(c chunk) {
		now := time.Since(base)
		d.visit(c, func(value []byte) { latencies.Record(now - stamped(value)) })
	})
	offer(ctx, b, p, values, perSecond, base)
	must(b, errors.Join(p.Flush(ctx), p.Close(), d.Close()))
	reportRate(b, int64(b.N), int64(b.N)*sz.bytes)
	latencies.Report(b)
}

// burst produces at full speed for d while consuming concurrently. It returns after all records have been
// consumed.
func burst(ctx context.Context, p Producer, c Consumer, values *Values, d time.Duration) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, endToEndTimeout, errors.New("timed out waiting for records"))
	defer cancel()
	var total atomic.Int64 // records sent; -1 until known
	total.Store(-1)
	start := time.Now()
	sent := make(chan error, 1)
	go func() {
		err := func() error {
			n := int64(1)
			for ; time.Since(start) < d; n++ {
				if err := sendStamped(ctx, p, values, 0); err != nil {
					return err
				}
			}
			total.Store(n) // set before sending the last record, so that the consumer cannot miss it
			if err := sendStamped(ctx, p, values, 0); err != nil {
				return err
			}
			return p.Flush(ctx)
		}()
		if err != nil {
			cancel() // unblock the consumer
		}
		sent <- err
	}()
	var received int64
	for received != total.Load() {
		n, pollErr := c.Poll(ctx, func([]byte) {})
		received += int64(n)
		if pollErr != nil {
			err = errors.Join(pollErr, context.Cause(ctx))
			cancel()
			break
		}
	}
	return errors.Join(<-sent, err)
}

// sendStamped sends a record that carries its scheduled time. It allocates each value, as a real
// program would.
func sendStamped(ctx context.Context, p Producer, values *Values, due time.Duration) error {
	value := append([]byte(nil), values.Next()...)
	stamp(value, due)
	return p.Send(ctx, nil, value)
}

// stamp writes the scheduled time into the first eight bytes of value.
func stamp(value []byte, due time.Duration) { binary.LittleEndian.PutUint64(value, uint64(due)) }

// stamped returns the time written by stamp.
func stamped(value []byte) time.Duration {
	return time.Duration(binary.LittleEndian.Uint64(value))
}
