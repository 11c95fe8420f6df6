package bench

import (
	"context"
	"fmt"
	"testing"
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
	b.Run("writers=1/size="+size1KiB.name+"/context=cancelable", func(b *testing.B) {
		eachSystem(b, nil, func(b *testing.B, s System) { benchProduceSyncTo(b.Context(), b, s, size1KiB, 1, partitions(b)) })
	})
}

func benchProduceSync(b *testing.B, s System, sz size, writers int) {
	benchProduceSyncTo(context.Background(), b, s, sz, writers, partitions(b))
}

func benchProduceSyncTo(ctx context.Context, b *testing.B, s System, sz size, writers, partitions int) {
	in := open(b, s, Config{Dir: dataDir(b), Partitions: partitions, RecordBytes: int(sz.bytes), RecycledBytes: int64(b.N+writers) * diskBlockBytes})
	p, err := in.NewSyncProducer(ctx, writers)
	must(b, err)
	values := splitValues(int(sz.bytes), writers)
	for i := range writers {
		must(b, p.SendSync(ctx, i, values[i].Next()))
	}

	written := startDiskMeter(b)
	b.ReportAllocs()
	runCallers(b, writers, func(i int) error { return p.SendSync(ctx, i, values[i].Next()) })

	records := int64(b.N)
	reportRate(b, records, records*sz.bytes)
	must(b, p.Close())
	must(b, in.Close())
	written.report(b, records*sz.bytes)
}
