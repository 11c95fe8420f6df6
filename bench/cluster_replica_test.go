package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// envReplicaMiB sets the size of the partition in BenchmarkClusterNewReplica.
const envReplicaMiB = "LEAT_BENCH_REPLICA_MIB"

// BenchmarkClusterNewReplica adds a fourth node and drains the third, which builds a new replica of
// a large partition under a steady foreground load.
func BenchmarkClusterNewReplica(b *testing.B) {
	mib := envInts(b, envReplicaMiB, 1024)[0]
	b.Run(fmt.Sprintf("size=%dMiB/system=leat", mib), func(b *testing.B) { benchNewReplica(b, scaled(int64(mib)<<20)) })
}

func benchNewReplica(b *testing.B, total int64) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	c := startClusterProcs(b)
	c.create(leat.TopicConfig{Partitions: 1, ReplicationFactor: clusterNodes, DedicatedShards: 1})
	load, before := c.fillUnderLoad(ctx, total)

	c.start(clusterNodes)
	c.awaitReady(clusterNodes)
	load.take()
	var took time.Duration
	var during *Latencies
	n := 0
	for b.Loop() { // supports only one iteration
		if n++; n > 1 {
			b.Fatal("set -benchtime 1x")
		}
		begin := time.Now()
		must(b, c.log.DrainNode(ctx, clusterNodes))
		took = time.Since(begin)
		var errs []error
		_, during, errs = load.take()
		mustHaveNoErrors(b, "during", errs)
	}
	b.ReportMetric(float64(total)/(1<<20)/took.Seconds(), "MiB/s")
	b.ReportMetric(float64(before.Quantile(99))/1e6, "before-p99-ms")
	b.ReportMetric(float64(during.Quantile(99))/1e6, "during-p99-ms")
}

// fillUnderLoad fills the topic with total bytes, then starts a steady load on another topic. It
// returns the load and the latencies of its first five seconds.
func (c *clusterProcs) fillUnderLoad(ctx context.Context, total int64) (load *steadyLoad, before *Latencies) {
	const partitions = 3
	c.b.Helper()
	_, err := c.log.CreateTopic(ctx, "foreground", leat.TopicConfig{Partitions: partitions, ReplicationFactor: clusterNodes, DedicatedShards: partitions})
	must(c.b, err)
	c.awaitLeaders()
	_, err = fill(ctx, leatInstance{log: c.log}, NewValues(int(size1KiB.bytes)), total)
	must(c.b, err)
	load = c.load("foreground", partitions)
	c.b.Cleanup(load.stop)
	load.awaitProgress()
	load.take()
	time.Sleep(scaled(5 * time.Second)) // the measurement window
	_, before, errs := load.take()
	mustHaveNoErrors(c.b, "before", errs)
	return load, before
}
