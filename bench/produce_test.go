package bench

import (
	"context"
	"fmt"
	"testing"
)

// BenchmarkProduce sends records asynchronously at full speed. The timer stops when the last record
// is acknowledged.
func BenchmarkProduce(b *testing.B) {
	keys := 0
	if n := envInts(b, envKeys); n != nil {
		keys = n[0]
	}
	for _, sz := range []size{size100B, size1KiB} {
		name := fmt.Sprintf("size=%s/acks=all", sz.name)
		if keys > 0 {
			name += fmt.Sprintf("/keys=%d", keys)
		}
		b.Run(name, func(b *testing.B) {
			eachSystem(b, nil, func(b *testing.B, s System) {
				benchProduce(b, s, sz, partitions(b), keys, 0)
			})
		})
	}
}

// benchProduce measures asynchronous sends to a log prefilled with before bytes of values.
func benchProduce(b *testing.B, s System, sz size, partitions, keys int, before int64) {
	ctx := context.Background()
	in := open(b, s, Config{Dir: dataDir(b), Partitions: partitions, RecordBytes: int(sz.bytes), RecycledBytes: before + scaled[int64](recycledBytes)})
	values, ks := NewValues(int(sz.bytes)), NewKeys(keys)
	if before > 0 {
		_, err := fill(ctx, in, values, before)
		must(b, err)
	}
	p, err := in.NewProducer(ctx, Throughput)
	must(b, err)
	written := startDiskMeter(b)
	warmUps, err := warmUpPartitions(ctx, p, values, partitions)
	must(b, err)

	b.ReportAllocs()
	for b.Loop() {
		if err := p.Send(ctx, ks.Next(), values.Next()); err != nil {
			b.Fatal(err)
		}
	}
	b.StartTimer() // Loop stopped the timer with records still in flight
	must(b, p.Flush(ctx))
	b.StopTimer()

	records := int64(b.N)
	reportRate(b, records, records*sz.bytes)
	must(b, p.Close())
	must(b, in.Close())
	written.report(b, (warmUps+records)*sz.bytes)
}

// warmUpsPerPartition makes it all but certain that each of a thousand partitions
// gets a record when keys are spread evenly.
const warmUpsPerPartition = 20

// warmUpPartitions warms up every partition with keyed records, because the first records pay for connections,
// metadata, streams and per-partition producer state. It returns the number of records sent.
func warmUpPartitions(ctx context.Context, p Producer, values *Values, partitions int) (int64, error) {
	n := warmUpsPerPartition * partitions
	ks := NewKeys(n)
	for range n {
		if err := p.Send(ctx, ks.Next(), values.Next()); err != nil {
			return 0, err
		}
	}
	return int64(n), p.Flush(ctx)
}
