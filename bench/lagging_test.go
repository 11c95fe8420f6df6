package bench

import (
	"context"
	"testing"

	"golang.org/x/sync/errgroup"
)

// BenchmarkProduceBesideConsumer produces at full speed, while a consumer keeps up with it or stays a GiB behind.
// read-B/B is the share of the values that the consumer has read from the disk instead of the page cache.
func BenchmarkProduceBesideConsumer(b *testing.B) {
	for _, lag := range []size{{"0", 0}, size1GiB} {
		b.Run("lag="+lag.name+"/system=leat", func(b *testing.B) { benchLagging(b, int(scaled(lag.bytes)/size1KiB.bytes)) })
	}
}

func benchLagging(b *testing.B, lag int) {
	const step = 10_000 // records
	ctx := context.Background()
	in := open(b, leatLog(), Config{Dir: dataDir(b), Partitions: partitions(b)})
	p, err := in.NewProducer(ctx, Throughput)
	must(b, err)
	c, err := in.NewConsumer(ctx)
	must(b, err)

	// The consumer reads slowly while the lag builds up, so that it is running all the time.
	allowed := make(chan int, 1)
	consumer, failed := errgroup.WithContext(ctx)
	consumer.Go(func() error {
		consumed := 0
		for upTo := range allowed {
			for consumed < upTo {
				n, err := c.Poll(ctx, func([]byte) {})
				if err != nil {
					return err
				}
				consumed += n
			}
		}
		return nil
	})
	values, sent := NewValues(int(size1KiB.bytes)), 0
	send := func() {
		must(b, p.Send(ctx, nil, values.Next()))
		if sent++; sent%step != 0 {
			return
		}
		select {
		case allowed <- max(sent-lag, sent/20):
		case <-failed.Done():
		}
	}
	for range lag {
		send()
	}
	readBefore, err := procField("/proc/self/io", "read_bytes")
	must(b, err)
	for b.Loop() {
		send()
	}
	b.StartTimer() // Loop stopped the timer with records still in flight
	must(b, p.Flush(ctx))
	close(allowed)
	must(b, consumer.Wait())
	b.StopTimer()
	read, err := procField("/proc/self/io", "read_bytes")
	must(b, err)
	reportRate(b, int64(b.N), int64(b.N)*size1KiB.bytes)
	b.ReportMetric(float64(read-readBefore)/float64(int64(b.N)*size1KiB.bytes), "read-B/B")
	must(b, p.Close())
	must(b, c.Close())
}
