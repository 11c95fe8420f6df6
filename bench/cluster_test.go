package bench

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"
)

// clusterTimeout is the timeout for a cluster to become usable.
const clusterTimeout = 2 * time.Minute

// raiseProcs raises GOMAXPROCS, until the benchmark ends, to the total that the nodes would have as
// separate processes. A thread blocked on disk I/O keeps its P until the scheduler notices, so with
// the default, two blocked nodes could stall all three.
func raiseProcs(b *testing.B, nodes int) {
	before := runtime.GOMAXPROCS(nodes * runtime.GOMAXPROCS(0))
	b.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// eachCluster runs f for every replicated system that passes keep.
func eachCluster(b *testing.B, keep func(System) bool, f func(b *testing.B, s System)) {
	for _, s := range ClusterSystems() {
		if keep == nil || keep(s) {
			b.Run("system="+s.Name, func(b *testing.B) {
				raiseProcs(b, clusterNodes)
				f(b, s)
			})
		}
	}
}

func onlyLeat(s System) bool { return s.Name == "leat" }

// BenchmarkClusterProduce is BenchmarkProduce on three nodes, with one producer on the first node
// sending at full speed.
func BenchmarkClusterProduce(b *testing.B) {
	b.Run(fmt.Sprintf("size=%s/partitions=6", size1KiB.name), func(b *testing.B) {
		eachCluster(b, nil, func(b *testing.B, s System) { benchClusterProduce(b, s, size1KiB, 6, 0) })
	})
}

// BenchmarkClusterPartitions is BenchmarkPartitions on three nodes.
func BenchmarkClusterPartitions(b *testing.B) {
	for _, n := range []int{6, 1000} {
		for _, keys := range []int{0, partitionsKeys} {
			b.Run(fmt.Sprintf("n=%d/keys=%d/size=%s", n, keys, size1KiB.name), func(b *testing.B) {
				eachCluster(b, onlyLeat, func(b *testing.B, s System) { benchClusterProduce(b, s, size1KiB, n, keys) })
			})
		}
	}
}

func benchClusterProduce(b *testing.B, s System, sz size, partitions, keys int) {
	ctx := context.Background()
	in := open(b, s, Config{Dir: dataDir(b), Partitions: partitions, RecordBytes: int(sz.bytes)})
	values, ks := NewValues(int(sz.bytes)), NewKeys(keys)
	p, err := in.NewProducer(ctx, Throughput)
	must(b, err)
	written := startReplicaMeter(b, in)
	warmUps, err := warmUpPartitions(ctx, p, values, partitions)
	must(b, err)

	cpu := startCPUMeter(b)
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
	cpu.report(b, records)
	must(b, p.Close())
	written.reportStorage(b, (warmUps+records)*sz.bytes)
	must(b, in.Close())
	written.report(b, (warmUps+records)*sz.bytes)
}

// BenchmarkClusterProduceSync is BenchmarkProduceSync on three nodes. Each writer has its own
// partition, and the writers are spread over the nodes.
func BenchmarkClusterProduceSync(b *testing.B) {
	for _, writers := range []int{1, 128} {
		b.Run(fmt.Sprintf("size=%s/partitions=%d/producers=%d", size1KiB.name, writers, writers), func(b *testing.B) {
			eachCluster(b, nil, func(b *testing.B, s System) {
				benchProduceSyncTo(context.Background(), b, s, size1KiB, writers, writers)
			})
		})
	}
}

// cpuMeter measures CPU time.
type cpuMeter struct{ before time.Duration }

func startCPUMeter(b *testing.B) cpuMeter {
	b.Helper()
	d, err := selfCPUTime()
	must(b, err)
	return cpuMeter{d}
}

// report reports cpu-ns/op for all three nodes and the client together. It is much less sensitive
// to machine load than ns/op.
func (m cpuMeter) report(b *testing.B, operations int64) {
	b.Helper()
	d, err := selfCPUTime()
	must(b, err)
	b.ReportMetric(float64((d-m.before).Nanoseconds())/float64(operations), "cpu-ns/op")
}

// replicaMeter measures the bytes that the nodes write.
type replicaMeter struct {
	diskMeter
	leat        *leatClusterInstance // nil for other systems
	wal, tables int64
}

func startReplicaMeter(b *testing.B, in Instance) replicaMeter {
	b.Helper()
	r := replicaMeter{diskMeter: startDiskMeter(b)}
	if o, ok := in.(*onceClosed); ok {
		in = o.Instance
	}
	if c, ok := in.(*leatClusterInstance); ok {
		r.leat = c
		r.wal, r.tables = c.storage()
	}
	return r
}

// reportStorage reports wal-B/B and tables-B/B: the bytes that leat's metrics show written to
// write-ahead logs and to sstables, per value byte and replica. tables-B/B excludes data not yet
// flushed when the timer stops.
func (r replicaMeter) reportStorage(b *testing.B, valueBytes int64) {
	b.Helper()
	if r.leat == nil {
		return
	}
	wal, tables := r.leat.storage()
	b.ReportMetric(float64(wal-r.wal)/float64(clusterNodes*valueBytes), "wal-B/B")
	b.ReportMetric(float64(tables-r.tables)/float64(clusterNodes*valueBytes), "tables-B/B")
}

// report reports disk-B/B per value byte and replica.
func (r replicaMeter) report(b *testing.B, valueBytes int64) {
	b.Helper()
	r.diskMeter.report(b, clusterNodes*valueBytes)
}

// TestClusterSystems sends a few hundred records through each system with both producer types and
// checks that they are consumed.
func TestClusterSystems(t *testing.T) {
	for _, s := range ClusterSystems() {
		t.Run(s.Name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
			defer cancel()
			in := open(t, s, Config{Dir: dataDir(t), Partitions: 3, RecordBytes: 100})
			sent := multiset{}
			values := NewValues(100)
			p, err := in.NewProducer(ctx, Throughput)
			must(t, err)
			for range 300 {
				v := values.Next()
				must(t, p.Send(ctx, nil, v))
				sent.add(v)
			}
			must(t, p.Flush(ctx))
			must(t, p.Close())
			const writers = 4
			sp, err := in.NewSyncProducer(ctx, writers)
			must(t, err)
			for w := range writers {
				v := values.Next()
				must(t, sp.SendSync(ctx, w, v))
				sent.add(v)
			}
			must(t, sp.Close())
			got := multiset{}
			c, err := in.NewConsumer(ctx)
			must(t, err)
			must(t, readAll(ctx, c, sent.count(), got.add))
			sent.check(t, got)
			must(t, c.Close())
			must(t, in.Close())
		})
	}
}
