package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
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
// rate=half first measures the maximum throughput of the same producer and consumer for one second,
// then offers half of it. This shows each system with the headroom that a service would leave. The
// plain file then gets the same load.
func BenchmarkEndToEnd(b *testing.B) {
	for _, rate := range rates(b) {
		b.Run(fmt.Sprintf("rate=%s/size=%s", rate, size1KiB.name), func(b *testing.B) {
			keep := func(s System) bool { return s.Tails }
			eachSystem(b, keep, func(b *testing.B, s System) { benchEndToEnd(b, s, size1KiB, rate) })
		})
	}
}

func benchEndToEnd(b *testing.B, s System, sz size, rate loadRate) {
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

	perSecond, full := int(rate), 0.0
	if rate == halfLoad {
		full, err = maxRate(ctx, p, c, values, scaled(maxRateTime))
		must(b, err)
		perSecond = max(1, int(full/2))
	}
	pacer, err := NewPacer(perSecond)
	must(b, err)
	defer pacer.Close()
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

	written := startDiskMeter(b)
	b.ReportAllocs()
	for b.Loop() {
		due, err := pacer.Wait()
		if err != nil {
			b.Fatal(err)
		}
		if err := sendStamped(ctx, p, values, due.Sub(base)); err != nil {
			b.Fatal(err)
		}
	}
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
	if rate == halfLoad {
		// Skip disk-B/B, which would include the records sent by maxRate.
		b.ReportMetric(full, "max-records/s")
		plain := diskLatencies(b, sz, perSecond, records)
		b.ReportMetric(float64(plain.Quantile(50).Microseconds()), "disk-p50-us")
		b.ReportMetric(float64(plain.Quantile(99).Microseconds()), "disk-p99-us")
		return
	}
	written.report(b, records*sz.bytes)
}

// diskLatencies offers the same load to the plain file, and measures the time until each record is durable.
func diskLatencies(b *testing.B, sz size, perSecond int, records int64) *Latencies {
	ctx := context.Background()
	d, err := openDisk(Config{Dir: dataDir(b), RecordBytes: int(sz.bytes), RecycledBytes: 2 * records * sz.bytes})
	must(b, err)
	pacer, err := NewPacer(perSecond)
	must(b, err)
	defer pacer.Close()
	values, latencies, base := NewValues(int(sz.bytes)), NewLatencies(), time.Now()
	p := d.newProducer(Latency, func(c chunk) {
		now := time.Since(base)
		d.visit(c, func(value []byte) { latencies.Record(now - stamped(value)) })
	})
	for range records {
		due, err := pacer.Wait()
		if err == nil {
			err = sendStamped(ctx, p, values, due.Sub(base))
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	must(b, errors.Join(p.Flush(ctx), p.Close(), d.Close()))
	return latencies
}

// loadRate is a number of records per second, or halfLoad.
type loadRate int

// halfLoad means half of the system's maximum throughput.
const halfLoad loadRate = 0

// String returns the name used in LEAT_BENCH_RATES and in sub-benchmarks.
func (r loadRate) String() string {
	if r == halfLoad {
		return "half"
	}
	return strconv.Itoa(int(r))
}

// rates returns the rates of LEAT_BENCH_RATES, or the default.
func rates(b testing.TB) []loadRate {
	b.Helper()
	text := os.Getenv(envRates)
	if text == "" {
		return []loadRate{10_000, 100_000, halfLoad}
	}
	var rates []loadRate
	for part := range strings.SplitSeq(text, ",") {
		rate := halfLoad
		if part != halfLoad.String() {
			n, err := positive(part)
			if err != nil {
				b.Fatalf("%s: %q: %v", envRates, part, err)
			}
			rate = loadRate(n)
		}
		rates = append(rates, rate)
	}
	return rates
}

// maxRateTime is how long the maximum throughput is measured.
const maxRateTime = time.Second

// maxRate produces at full speed for d while consuming concurrently, and returns the records per
// second. It returns after all records have been consumed.
func maxRate(ctx context.Context, p Producer, c Consumer, values *Values, d time.Duration) (perSecond float64, err error) {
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
	elapsed := time.Since(start)
	if err := errors.Join(<-sent, err); err != nil {
		return 0, err
	}
	return float64(received) / elapsed.Seconds(), nil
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
